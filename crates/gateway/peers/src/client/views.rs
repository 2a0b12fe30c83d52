//! The live views of one client. Each has a task that takes events only as fast as the connection writes them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use parking_lot::Mutex;
use sinew_access::{Permissions, Permit};
use sinew_connection::{Outgoing, Source, WriteBatch, clock, sleep_until};
use sinew_core::{Completeness, Progress};
use sinew_pubsub::RetainedView;
use sinew_services::find::PresenceView;
use sinew_topic::Pattern;
use sinew_wire::view::{ViewEvent, ViewSource};
use sinew_wire::{Control, Features, Limit, Refusal, encode_control};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::client::context::Context;

/// Most views of one client.
const MAX_VIEWS: usize = 256;

/// A view that has fallen behind ends after this pause, so that its client does not load it again and again.
const OVERFLOW_PAUSE: Duration = Duration::from_secs(1);

/// Dropping it ends the views.
#[derive(Debug)]
pub(crate) struct Views {
    running: HashMap<u32, Running>,
    /// Whether the client knows [`ViewEvent::Version`].
    reads_versions: bool,
    reads_arrays: bool,
}

#[derive(Debug)]
struct Running {
    task: AbortOnDropHandle<()>,
    /// For retained values, the client's permissions when the view was opened. Presence follows a change by itself.
    permissions: Option<Arc<Permissions>>,
    permit_changed: Arc<Notify>,
}

enum View {
    Presence(Box<PresenceView>),
    Retained(Box<RetainedView>),
}

impl Views {
    pub(crate) fn new(features: Features) -> Self {
        Self {
            running: HashMap::new(),
            reads_versions: features.contains(Features::RELEASE_0_1_7),
            reads_arrays: features.contains(Features::ARRAYS),
        }
    }

    /// Starts a view, or sends the client the refusal.
    pub(crate) fn open(
        &mut self,
        context: &Context,
        outgoing: &Arc<Outgoing>,
        permit: &Permit,
        number: u32,
        source: Arc<ViewSource>,
    ) {
        self.running.retain(|_, view| !view.task.is_finished());
        let permissions = matches!(*source, ViewSource::Retained(_)).then(|| permit.permissions());
        let opened = if self.running.contains_key(&number) {
            Err(Refusal::Protocol("a view number that is in use".to_owned()))
        } else if self.running.len() >= MAX_VIEWS {
            Err(Refusal::Limit { limit: Limit::Watches, allowed: MAX_VIEWS as u64 })
        } else {
            View::open(context, permit, &source, self.reads_arrays)
        };

        match opened {
            Ok(view) => {
                let reads_versions = self.reads_versions;
                let sender = Sender {
                    number,
                    _source: source,
                    reads_versions,
                    outgoing: Arc::clone(outgoing),
                    frames: Arc::default(),
                };
                let permit_changed = Arc::<Notify>::default();
                let task = AbortOnDropHandle::new(tokio::spawn(send_view(view, sender, Arc::clone(&permit_changed))));
                self.running.insert(number, Running { task, permissions, permit_changed });
            }
            Err(refusal) => outgoing.control(&Control::ViewEnded { view: number, refusal: context.counted(refusal) }),
        }
    }

    pub(crate) fn close(&mut self, number: u32) {
        self.running.remove(&number);
    }

    /// Applies a change of the client's permissions.
    ///
    /// The node does not remember which values a view shows, so the client has to open that view again. A view of
    /// presence stays open, because after a reload a revoked client would look like one that is reconnecting.
    pub(crate) fn recheck(&mut self, outgoing: &Outgoing, permit: &Permit) {
        let now = permit.permissions();
        let differs = |old: &Permissions| !(now.includes(old) && old.includes(&now));
        let is_outdated = |view: &Running| view.permissions.as_deref().is_some_and(differs);
        self.running.values().for_each(|view| view.permit_changed.notify_one());

        for (view, _aborted) in self.running.extract_if(|_, view| !view.task.is_finished() && is_outdated(view)) {
            outgoing.control(&Control::ViewEnded { view, refusal: Refusal::permissions_changed() });
        }
    }
}

impl View {
    fn open(context: &Context, permit: &Permit, source: &ViewSource, reads_arrays: bool) -> Result<Self, Refusal> {
        match source {
            ViewSource::Presence { prefix, by_name } => {
                Ok(Self::Presence(Box::new(context.discovery.presence(permit, prefix, *by_name)?)))
            }
            ViewSource::Retained(pattern) => {
                let pattern = Pattern::parse(pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
                let view = context.pubsub.retained_view(permit, &pattern, clock::now())?;
                Ok(Self::Retained(Box::new(view.reading_arrays(reads_arrays))))
            }
        }
    }

    fn take(&mut self) -> Option<(Vec<ViewEvent>, Progress)> {
        match self {
            Self::Presence(view) => view.take(),
            Self::Retained(view) => view.take(clock::now()),
        }
    }

    async fn changed(&mut self) {
        match self {
            Self::Presence(view) => view.changed().await,
            Self::Retained(view) => view.changed().await,
        }
    }
}

async fn send_view(mut view: View, sender: Sender, permit_changed: Arc<Notify>) {
    let mut completeness = Completeness::default();
    while let Some((mut events, progress)) = view.take() {
        let state = completeness.update(progress, clock::now());
        events.extend(state.map(|is_complete| ViewEvent::State { is_complete }));
        sender.send(events).await;

        tokio::select! {
            () = view.changed() => {}
            () = permit_changed.notified() => {}
            () = sleep_until(completeness.deadline()) => {}
        }
    }
    drop(view);

    // A `State` in the middle of the first list would end that list.
    if completeness.is_listed() {
        sender.send(vec![ViewEvent::State { is_complete: false }]).await;
    }
    tokio::time::sleep(OVERFLOW_PAUSE).await;

    let refusal = Refusal::Unavailable("the view changed faster than it was read: open it again".to_owned());
    sender.outgoing.control(&Control::ViewEnded { view: sender.number, refusal });
}

/// Sends the events of one view. They take turns with the client's subscriptions, and do not delay its control frames.
struct Sender {
    number: u32,
    /// Keeps the view in the listing of its client.
    _source: Arc<ViewSource>,
    reads_versions: bool,
    outgoing: Arc<Outgoing>,
    frames: Arc<Frames>,
}

#[derive(Debug, Default)]
struct Frames {
    queue: Mutex<VecDeque<Bytes>>,
    written: Notify,
}

impl Sender {
    /// Returns when the connection has taken the events.
    async fn send(&self, mut events: Vec<ViewEvent>) {
        events.retain(|event| self.reads_versions || !matches!(event, ViewEvent::Version { .. }));
        if events.is_empty() {
            return tokio::task::yield_now().await;
        }

        let mut buffer = BytesMut::new();
        let encode = |control| {
            encode_control(&control, &mut buffer);
            buffer.split().freeze()
        };
        *self.frames.queue.lock() = Control::view_events(self.number, events).into_iter().map(encode).collect();

        self.outgoing.schedule(Arc::clone(&self.frames) as _);
        self.frames.written.notified().await;
    }
}

impl Drop for Sender {
    /// The client may have lost the permission for the events that are left.
    fn drop(&mut self) {
        self.frames.queue.lock().clear();
    }
}

impl Source for Frames {
    fn write(&self, _: &Outgoing, _: Instant, max_bytes: usize, batch: &mut WriteBatch) -> bool {
        let until = batch.gathered() + max_bytes;
        let mut queue = self.queue.lock();
        while let Some(frame) = queue.pop_front() {
            batch.head().extend_from_slice(&frame);
            if batch.gathered() >= until {
                break;
            }
        }

        if queue.is_empty() {
            self.written.notify_one();
        }
        !queue.is_empty()
    }
}
