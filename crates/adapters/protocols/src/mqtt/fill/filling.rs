//! Runs the reads of one persistent session.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_access::{Extent, Permit, Verb};
use sinew_mqtt::MqttCodec;
use sinew_mqtt::fill::{Page, Read, Share, ShareClaim, publisher_id};
use sinew_pubsub::ClientState;
use sinew_wire::PeerId;
use sinew_wire::stream::Rejection;
use tokio::sync::oneshot;
use tracing::debug;

use super::filler::Filler;
use super::follow::confirm_date;
use super::reader::Own;
use crate::mqtt::key::Key;
use crate::session::{ClientSession, stored_mark};

#[derive(Debug)]
pub(in crate::mqtt) struct Filling {
    filler: Arc<Filler>,
    client: Arc<ClientState>,
    permit: Permit,
    /// Stands for the session in its claims.
    id: u64,
    /// The id under which the session publishes while it has no login.
    publisher: PeerId,
    /// What the codec knows of the filler's state.
    version: u64,
    faults: u64,
    /// Dropping it cancels the read.
    answer: Option<oneshot::Receiver<Option<Page>>>,
    is_counted: bool,
}

impl Filling {
    pub(in crate::mqtt) fn start(
        filler: &Arc<Filler>,
        session: &ClientSession,
        key: &Key,
        codec: &mut MqttCodec,
    ) -> Box<Self> {
        let filler = Arc::clone(filler);
        let client = Arc::clone(session.queue().client());
        filler.sessions.lock().insert(Arc::as_ptr(&client).addr(), Arc::clone(&client));

        let version = filler.version.load(Ordering::Acquire);
        let (view, faults) = filler.state();
        codec.follow_store(view, false, Instant::now());

        let permit = session.permit().clone();
        let id = ShareClaim::id_of(&key.0);
        let publisher = publisher_id(&key.client_id());
        Box::new(Self { filler, client, permit, id, publisher, version, faults, answer: None, is_counted: false })
    }

    /// Passes news of the store to the codec, and starts the read that it asks for.
    #[inline]
    pub(in crate::mqtt) fn tend(&mut self, codec: &mut MqttCodec, now: Instant) {
        // The codec must have a view that is at least as new as the page.
        let answer = self.answer.as_mut().map(oneshot::Receiver::try_recv);
        let version = self.filler.version.load(Ordering::Acquire);
        if std::mem::replace(&mut self.version, version) != version {
            self.take_view(codec, now);
        }

        if let Some(Ok(page)) = answer {
            self.answer = None;
            codec.take_page(page, now);
        }
        if let Some(read) = codec.next_read(now) {
            self.start_read(read);
        }

        self.count(codec);
    }

    #[cold]
    fn take_view(&mut self, codec: &mut MqttCodec, now: Instant) {
        let (view, faults) = self.filler.state();
        if std::mem::replace(&mut self.faults, faults) != faults {
            codec.suspect_gap();
        }
        codec.follow_store(view, self.client.is_drained(), now);
    }

    #[cold]
    fn start_read(&mut self, read: Read) {
        let (mut sender, answer) = oneshot::channel();
        self.answer = Some(answer);

        let filler = Arc::clone(&self.filler);
        let client = Arc::clone(&self.client);
        let permit = self.permit.clone();
        let id = self.id;
        let publisher = self.publisher;
        tokio::spawn(async move {
            let page = tokio::select! {
                page = read_page(&filler, read, id, publisher, &permit) => page,
                () = sender.closed() => return,
            };
            if let Err(reason) = &page {
                filler.failures.fetch_add(1, Ordering::Relaxed);
                debug!(%reason, "an MQTT session cannot fill its gap yet");
            }

            let _the_session_has_ended = sender.send(page.ok());
            client.wake();
        });
    }

    /// Brings the metrics up to date, and tells the node what the client has acknowledged.
    #[inline]
    pub(in crate::mqtt) fn count(&mut self, codec: &mut MqttCodec) {
        if self.is_counted {
            self.filler.filled.fetch_add(codec.take_filled(), Ordering::Relaxed);
        }
        self.set_counted(codec.has_open_gap());

        let acknowledged = codec.take_acknowledged();
        if !acknowledged.is_empty() {
            self.filler.shares.note_acknowledged(self.id, &acknowledged);
        }
    }

    #[inline]
    fn set_counted(&mut self, has_gap: bool) {
        match (std::mem::replace(&mut self.is_counted, has_gap), has_gap) {
            (false, true) => _ = self.filler.open_gaps.fetch_add(1, Ordering::Relaxed),
            (true, false) => _ = self.filler.open_gaps.fetch_sub(1, Ordering::Relaxed),
            _ => {}
        }
    }
}

impl Drop for Filling {
    fn drop(&mut self) {
        self.set_counted(false);
        self.filler.sessions.lock().remove(&Arc::as_ptr(&self.client).addr());
    }
}

async fn read_page(
    filler: &Filler,
    mut read: Read,
    id: u64,
    publisher: PeerId,
    permit: &Permit,
) -> Result<Page, Rejection> {
    let (view, _) = filler.state();
    let own = Own { ids: [publisher, permit.permissions().id().unwrap_or(publisher)], mark: stored_mark(publisher) };
    let mut page = filler.reader.read(&read, &view, &own).await?;
    confirm_date(filler).await?;

    // A member that may not read all of a gap must not keep the others from filling it.
    let permissions = permit.permissions();
    let is_denied = permissions.is_denied_stream(&read.stream);
    let may_read = |share: &Share| {
        !is_denied
            && permissions.check_pattern(Verb::Read, &share.pattern, Extent::Whole).allowed
            && permissions.check_subscription(&share.pattern, true).allowed
    };
    let (mut whole, partial): (Vec<_>, Vec<_>) = read.shares.drain(..).partition(may_read);
    filler.shares.claim(id, &mut whole, filler.state().0.clock.date(Instant::now())).await;

    page.shares = whole.into_iter().chain(partial).collect();
    if !read.groups.is_empty() {
        filler.shares.acknowledged.lock().mark(&read, &mut page);
    }
    Ok(page)
}
