//! Serves the pull requests of one lane.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_access::Verb;
use sinew_connection::sleep_until;
use sinew_wire::stream::{Mark, Rejection};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::batch::Batch;
use super::consumers::Consumers;
use super::source::{About, MAX_WAIT, Source, Taken, heartbeat};
use crate::format::error::ApiError;
use crate::format::message::{Stored, status};
use crate::format::pull::{Notice, PullQueue, PullRequest};
use crate::format::subject::ConsumerName;
use crate::port::{Address, Inbox, Outgoing, Port};

/// The most waiting requests of a lane, whatever the `max_waiting`.
pub(super) const MAX_WAITING: usize = 4_096;

/// Makes the client pull again, on its next node.
const SHUTDOWN: &str = "409 Server Shutdown";

pub(super) const TOO_MANY: &str = "409 Exceeded MaxWaiting";

/// A task without requests ends after this time.
const LINGER: Duration = Duration::from_secs(5);

/// A consumer's settings are read again between two requests, if they are older than this.
const FRESH: Duration = Duration::from_secs(1);

/// How far a request has got. It is also over when its sender is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Sent,
    Waiting,
    Over,
}

#[derive(Debug)]
pub(super) struct Pulled {
    pub(super) request: PullRequest,
    pub(super) inbox: Inbox,
    /// It expires from here.
    pub(super) arrived: Instant,
    pub(super) stage: watch::Sender<Stage>,
}

/// Where the messages of a waiting request go.
struct Asker {
    inbox: Inbox,
    address: Address,
    /// Whether other connections get copies. A pull is no way around the permission to publish.
    is_shared: bool,
    stage: watch::Sender<Stage>,
}

type Queue = PullQueue<Asker>;

pub(super) async fn serve(
    port: Arc<Port>,
    consumers: Arc<Consumers>,
    name: ConsumerName,
    mut requests: mpsc::Receiver<Pulled>,
    first: Pulled,
) {
    let (mut next, mut queue) = (Some(first), PullQueue::new());
    while !port.closed.is_cancelled() {
        if next.is_none() && queue.is_empty() {
            let Some(request) = receive(&mut requests).await else { return };
            next = Some(request);
        }
        let reconfigured = port.reconfigured.subscribe();
        match Source::open(&port, &consumers, &name).await {
            Ok((mut source, about)) => {
                let (unsubscribed, opened) = (port.unsubscribed.subscribe(), Instant::now());
                let mut puller = Puller {
                    port: &port,
                    consumers: &consumers,
                    about,
                    queue: &mut queue,
                    counted: 0,
                    unsubscribed,
                    reconfigured,
                    opened,
                };
                puller.recheck_inboxes();
                next = puller.run(&mut source, &mut requests, next).await;
                puller.count(0);
            }
            Err(rejection) => {
                log_refused(&port, &name, &rejection.to_string());
                let text = if is_gone(&rejection) { "503".to_owned() } else { status_of(&rejection) };
                next.take().iter().for_each(|Pulled { inbox, .. }| port.reply_status(inbox, &text));
                end_all(&port, &mut queue, &rejection);
            }
        }
    }
    say_goodbye(&port, &mut queue);
    next.iter().for_each(|Pulled { inbox, request, .. }| turn_away(&port, inbox, request));
}

/// Each inbox gets one notice, however many pulls it has open: clients call the application's error handler for each.
fn say_goodbye(port: &Port, queue: &mut Queue) {
    queue.retain(|Asker { inbox, .. }| {
        if port.dismiss(inbox) {
            port.reply_status(inbox, SHUTDOWN);
        }
        false
    });
}

/// Answers a pull that comes after the goodbye. A client that asks for no heartbeats would wait for its timeout.
pub(super) fn turn_away(port: &Port, inbox: &Inbox, request: &PullRequest) {
    if port.dismiss(inbox) || !request.has_heartbeats() {
        port.reply_status(inbox, SHUTDOWN);
    }
}

async fn receive(requests: &mut mpsc::Receiver<Pulled>) -> Option<Pulled> {
    if let Ok(request) = timeout(LINGER, requests.recv()).await {
        return request;
    }
    requests.close();
    requests.recv().await
}

const fn is_gone(rejection: &Rejection) -> bool {
    matches!(rejection, Rejection::NoSuchConsumer(_) | Rejection::NoSuchStream(_) | Rejection::NoLog)
}

fn status_of(rejection: &Rejection) -> String {
    match rejection {
        _ if is_gone(rejection) => "409 Consumer Deleted".to_owned(),
        Rejection::Denied(_) => format!("403 {rejection}"),
        // Clients pull again after it.
        Rejection::Unavailable(_) => "408 Request Timeout".to_owned(),
        _ => format!("500 {rejection}"),
    }
}

fn log_refused(port: &Port, ConsumerName { stream, consumer }: &ConsumerName, reason: &str) {
    port.log.refused(&format!("CONSUMER.MSG.NEXT.{stream}.{consumer}"), &ApiError::invalid(10_003, reason));
}

pub(super) fn refuse(port: &Port, name: &ConsumerName, inbox: &Inbox, status: &str) {
    log_refused(port, name, status);
    port.reply_status(inbox, status);
}

fn end_all(port: &Port, queue: &mut Queue, rejection: &Rejection) {
    queue.retain(|Asker { inbox, .. }| {
        port.reply_status(inbox, &status_of(rejection));
        false
    });
}

fn tell(port: &Port, last: Mark) -> impl FnMut(&Asker, Notice) {
    move |Asker { address, stage, .. }, notice| {
        // The client's next request must stay in this lane, which may yet have to give messages back.
        if notice != Notice::Heartbeat {
            stage.send_replace(Stage::Over);
        }

        let headers = match notice {
            Notice::Heartbeat => heartbeat(last, None),
            Notice::NoMessages => status("404 No Messages", &[]),
            Notice::Unfilled(text, messages, bytes) => status(
                text,
                &[("Nats-Pending-Messages", &messages.to_string()), ("Nats-Pending-Bytes", &bytes.to_string())],
            ),
        };
        port.send(address.clone().message(headers, Bytes::new()));
    }
}

struct Puller<'a> {
    port: &'a Port,
    consumers: &'a Consumers,
    about: About,
    queue: &'a mut Queue,
    /// The requests that `consumers` knows of.
    counted: usize,
    unsubscribed: watch::Receiver<()>,
    reconfigured: watch::Receiver<()>,
    opened: Instant,
}

impl Puller<'_> {
    /// Returns when the consumer has to be looked up again, with a request that waits for that.
    async fn run(
        &mut self,
        source: &mut Source,
        requests: &mut mpsc::Receiver<Pulled>,
        first: Option<Pulled>,
    ) -> Option<Pulled> {
        first.into_iter().for_each(|request| _ = self.admit(request));
        loop {
            if self.queue.is_empty() {
                self.count(0);
                let request = receive(requests).await?;
                if self.opened.elapsed() > FRESH
                    || self.about.is_removed()
                    || self.reconfigured.has_changed().unwrap_or(true)
                {
                    return Some(request);
                }
                self.admit(request);
                continue;
            }
            while let Ok(request) = requests.try_recv() {
                self.admit(request);
            }
            let (taken, is_whole) = match self.take(source, requests).await {
                Ok(taken) => taken,
                // Its filter has changed.
                Err(Rejection::Conflict(_)) => return None,
                Err(rejection) => {
                    // Clients end an ordered read by deleting its consumer.
                    if !is_gone(&rejection) {
                        log_refused(self.port, &self.about.name, &rejection.to_string());
                    }
                    end_all(self.port, self.queue, &rejection);
                    return None;
                }
            };
            self.forget_unheard();
            self.port.set_leased_ahead(&self.about.name, taken.is_leased_ahead());
            let (port, now, has_more) = (self.port, Instant::now(), taken.has_more());
            let (queue, tell) = (&mut *self.queue, &mut tell(port, self.about.last));
            let mut batch = Batch::new(port, &self.consumers.copies, &self.about.origin);
            let offer = |message: Outgoing, stored: &Stored| {
                let size = message.size() as u64;
                let send = |to: &Asker| {
                    batch.send(&to.address, to.is_shared.then_some(&to.inbox.topic), message, || stored.topics());
                };
                queue.serve(size, now, send, tell)
            };
            source.hand_over(&port.log, taken, &mut self.about.last, offer).await;
            batch.finish();

            if is_whole {
                self.queue.answered(has_more, now, tell);
            }
        }
    }

    /// Takes messages for the waiting requests, and meanwhile admits and times out others. Also returns whether the log
    /// was given all the time that they have.
    async fn take(
        &mut self,
        source: &mut Source,
        requests: &mut mpsc::Receiver<Pulled>,
    ) -> Result<(Taken, bool), Rejection> {
        let (port, stop, started) = (self.port, CancellationToken::new(), Instant::now());
        let (max, deadline) = self.queue.ask();
        let until = deadline.map_or(started + MAX_WAIT, |at| at.min(started + MAX_WAIT));
        let mut taking = pin!(async {
            if stop.run_until_cancelled(port.room()).await.is_none() {
                return Ok(Taken::Nothing);
            }
            let left = until.saturating_duration_since(Instant::now());
            source.take(&port.log, max, Duration::from_millis(left.as_micros().div_ceil(1_000) as u64), &stop).await
        });
        loop {
            self.count(self.queue.len());
            let (is_waiting, due) =
                (!stop.is_cancelled(), self.queue.due().into_iter().chain(self.about.touch_at).min());
            tokio::select! {
                biased;
                taken = &mut taking => return Ok((taken?, !stop.is_cancelled())),
                Ok(()) = self.unsubscribed.changed() => self.recheck_inboxes(),
                Some(request) = requests.recv() => {
                    if self.admit(request).is_some_and(|deadline| deadline < until) {
                        stop.cancel();
                    }
                }
                () = port.closed.cancelled(), if is_waiting => say_goodbye(port, self.queue),
                () = sleep_until(due) => {
                    self.about.touch(&port.log, Instant::now());
                    self.queue.tick(Instant::now(), &mut tell(port, self.about.last));
                }
            }
            if self.queue.is_empty() {
                stop.cancel();
            }
        }
    }

    /// Returns the deadline of a request that is queued.
    fn admit(&mut self, Pulled { request, inbox, arrived, stage }: Pulled) -> Option<Instant> {
        let (About { name, stream_id, config, .. }, now) = (&self.about, Instant::now());
        let waiting = self.consumers.waiting(*stream_id, &name.consumer) - self.counted + self.queue.len();
        let address = self.port.address(&inbox)?;
        if self.port.closed.is_cancelled() {
            turn_away(self.port, &inbox, &request);
            return None;
        } else if let Err(status) = request.check(config) {
            refuse(self.port, name, &inbox, &status);
            return None;
        } else if waiting as i64 >= config.max_waiting || self.queue.len() >= MAX_WAITING {
            log_refused(self.port, name, TOO_MANY);
            // As on nats-server, a client that expects heartbeats notices their absence, and does not pull again at once.
            if !request.has_heartbeats() {
                self.port.reply_status(&inbox, TOO_MANY);
            }
            return None;
        }
        self.about.touch(&self.port.log, now);
        self.count(self.queue.len() + 1);
        stage.send_replace(Stage::Waiting);

        let topic = inbox.topic.as_str();
        let is_shared = sinew_topic::is_inbox(topic) || self.port.log.store.permit().may(Verb::Publish, topic);
        self.queue.push(Asker { inbox, address, is_shared, stage }, request, arrived)
    }

    fn forget_unheard(&mut self) {
        if self.port.closed.is_cancelled() {
            say_goodbye(self.port, self.queue);
        } else if self.unsubscribed.has_changed().unwrap_or(true) {
            self.unsubscribed.mark_unchanged();
            self.recheck_inboxes();
        }
    }

    fn recheck_inboxes(&mut self) {
        self.queue
            .retain(|Asker { inbox, address, .. }| self.port.address(inbox).map(|found| *address = found).is_some());
    }

    fn count(&mut self, waiting: usize) {
        if waiting != self.counted {
            self.consumers.count_waiting(self.about.stream_id, &self.about.name.consumer, self.counted, waiting);
            self.port.count_pulls(self.counted, waiting);
            self.counted = waiting;
        }
    }
}
