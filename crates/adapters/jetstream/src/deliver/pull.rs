//! Serves pull requests. One task has those of a connection for one consumer, so that its messages keep their order.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::sleep_until;
use sinew_wire::stream::{Mark, Rejection};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::consumers::Consumers;
use super::source::{About, MAX_WAIT, Source, Taken, heartbeat};
use crate::format::message::status;
use crate::format::pull::{Notice, PullQueue, PullRequest};
use crate::format::subject::ConsumerName;
use crate::port::{Address, Inbox, Outgoing, Port};

/// The consumers that one connection may pull from at once.
const MAX_CONSUMERS: usize = 4_096;

/// The most waiting requests of a connection for one consumer, whatever its `max_waiting`.
const MAX_WAITING: usize = 4_096;

/// Makes the client pull again, on its next node.
const SHUTDOWN: &str = "409 Server Shutdown";

const TOO_MANY: &str = "409 Exceeded MaxWaiting";

/// A task without requests ends after this time.
const LINGER: Duration = Duration::from_secs(5);

/// A consumer's settings are read again between two requests, if they are older than this.
const FRESH: Duration = Duration::from_secs(1);

/// With the time of its arrival, from which it expires.
type Pulled = (PullRequest, Inbox, Instant);
type Queue = PullQueue<(Inbox, Address)>;

/// The tasks of a connection.
#[derive(Debug, Default)]
pub(crate) struct Pulls(HashMap<ConsumerName, mpsc::Sender<Pulled>>);

impl Pulls {
    /// Whether a request waits for messages.
    pub(crate) fn waits(payload: &[u8]) -> bool {
        PullRequest::parse(payload).is_ok_and(|request| !request.no_wait)
    }

    pub(crate) fn add(
        &mut self,
        port: &Arc<Port>,
        consumers: &Arc<Consumers>,
        key: ConsumerName,
        payload: &[u8],
        inbox: Inbox,
    ) {
        if port.closed.is_cancelled() {
            return port.reply_status(&inbox, SHUTDOWN);
        }
        let request = match PullRequest::parse(payload) {
            Ok(request) => request,
            Err(status) => return port.reply_status(&inbox, &status),
        };
        match self.0.get(&key).map(|task| task.try_send((request, inbox.clone(), Instant::now()))) {
            Some(Ok(())) => return,
            Some(Err(TrySendError::Full(_))) => return port.reply_status(&inbox, TOO_MANY),
            _ => self.0.retain(|_, task| !task.is_closed()),
        }
        if self.0.len() >= MAX_CONSUMERS {
            return port.reply_status(&inbox, TOO_MANY);
        }
        let (sender, requests) = mpsc::channel(MAX_WAITING);
        self.0.insert(key.clone(), sender);
        tokio::spawn(serve(Arc::clone(port), Arc::clone(consumers), key, requests, (request, inbox, Instant::now())));
    }
}

async fn serve(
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
                let text = if is_gone(&rejection) { "503".to_owned() } else { status_of(&rejection) };
                next.take().iter().for_each(|(_, inbox, _)| port.reply_status(inbox, &text));
                end_all(&port, &mut queue, &rejection);
            }
        }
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

fn end_all(port: &Port, queue: &mut Queue, rejection: &Rejection) {
    queue.retain(|(inbox, _)| {
        port.reply_status(inbox, &status_of(rejection));
        false
    });
}

fn tell(port: &Port, last: Mark) -> impl FnMut(&(Inbox, Address), Notice) {
    move |(_, address), notice| {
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
                    end_all(self.port, self.queue, &rejection);
                    return None;
                }
            };
            self.forget_unheard();
            let (port, now, has_more) = (self.port, Instant::now(), taken.has_more());
            let (queue, tell) = (&mut *self.queue, &mut tell(port, self.about.last));
            let offer = |message: Outgoing| {
                let size = message.size() as u64;
                let send = |(_, to): &(Inbox, Address)| {
                    port.send(Outgoing { subscriptions: Arc::clone(&to.subscriptions), ..message })
                };
                queue.serve(size, now, send, tell)
            };
            source.hand_over(&port.log, taken, &mut self.about.last, offer).await;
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
                () = port.closed.cancelled(), if is_waiting => self.say_goodbye(),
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
    fn admit(&mut self, (request, inbox, arrived): Pulled) -> Option<Instant> {
        let (About { name, stream_id, config, .. }, now) = (&self.about, Instant::now());
        let waiting = self.consumers.waiting(*stream_id, &name.consumer) - self.counted + self.queue.len();
        let address = self.port.address(&inbox).filter(|_| !self.port.closed.is_cancelled())?;
        if let Err(status) = request.check(config) {
            self.port.reply_status(&inbox, &status);
            return None;
        } else if waiting as i64 >= config.max_waiting || self.queue.len() >= MAX_WAITING {
            // As on nats-server, a client that expects heartbeats notices their absence, and does not pull again at once.
            if !request.has_heartbeats() {
                self.port.reply_status(&inbox, TOO_MANY);
            }
            return None;
        }
        self.about.touch(&self.port.log, now);
        self.queue.push((inbox, address), request, arrived)
    }

    fn forget_unheard(&mut self) {
        if self.port.closed.is_cancelled() {
            self.say_goodbye();
        } else if self.unsubscribed.has_changed().unwrap_or(true) {
            self.unsubscribed.mark_unchanged();
            self.recheck_inboxes();
        }
    }

    /// In a drain, this makes the client pull again on its next node.
    fn say_goodbye(&mut self) {
        self.queue.retain(|(inbox, _)| {
            self.port.reply_status(inbox, SHUTDOWN);
            false
        });
    }

    fn recheck_inboxes(&mut self) {
        self.queue.retain(|(inbox, address)| self.port.address(inbox).map(|found| *address = found).is_some());
    }

    fn count(&mut self, waiting: usize) {
        if waiting != self.counted {
            self.consumers.count_waiting(self.about.stream_id, &self.about.name.consumer, self.counted, waiting);
            self.port.count_pulls(self.counted, waiting);
            self.counted = waiting;
        }
    }
}
