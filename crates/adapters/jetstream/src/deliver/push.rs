//! Sends a consumer's messages to one subscription. The subscriber's own node pulls them.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::sleep_until;
use sinew_wire::stream::Rejection;
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::consumers::Consumers;
use super::source::{About, MAX_WAIT, Source, heartbeat};
use crate::format::json::limit;
use crate::format::message::status;
use crate::format::pull::MAX_TAKE;
use crate::format::subject::ConsumerName;
use crate::port::{Address, Inbox, Outgoing, Port};

/// With flow control, the client is asked to answer after each window, and may be two windows behind.
const WINDOW_BYTES: usize = 1 << 20;

const RETRY: Duration = Duration::from_secs(1);

/// Returns when `stop` is cancelled. Calls `on_denied` at the first refusal by the access list.
pub(super) async fn serve(
    port: Arc<Port>,
    consumers: Arc<Consumers>,
    name: ConsumerName,
    to: Address,
    stop: CancellationToken,
    on_denied: impl Fn(),
) {
    let mut has_warned = false;
    while !stop.is_cancelled() {
        let pushed = match Source::open(&port, &consumers, &name).await {
            Ok((mut source, about)) => Pusher::new(&port, &to, about).run(&mut source, &stop).await,
            Err(rejection) => Err(rejection),
        };
        match pushed {
            Ok(()) | Err(Rejection::Conflict(_)) => continue,
            Err(Rejection::Denied(reason)) if !std::mem::replace(&mut has_warned, true) => {
                on_denied();
                tracing::warn!(
                    stream = name.stream,
                    consumer = name.consumer,
                    reason,
                    "a subscriber gets no messages of its consumer"
                );
            }
            Err(_) => {}
        }
        stop.run_until_cancelled(sleep(RETRY)).await;
    }
}

struct Pusher<'a> {
    port: &'a Port,
    to: &'a Address,
    about: About,
    heartbeat_at: Option<Instant>,
    /// The bytes since the last request for flow control.
    bytes: usize,
    /// The token of the last such request.
    asked: Option<u64>,
    answered: Arc<Notify>,
}

impl<'a> Pusher<'a> {
    fn new(port: &'a Port, to: &'a Address, about: About) -> Self {
        let mut pusher = Self { port, to, about, heartbeat_at: None, bytes: 0, asked: None, answered: Arc::default() };
        pusher.beat_after(Instant::now());
        pusher
    }

    async fn run(mut self, source: &mut Source, stop: &CancellationToken) -> Result<(), Rejection> {
        let (port, alone) = (self.port, self.about.config.push().filter(|push| push.group.is_none()));
        let inbox = alone.and_then(|push| Inbox::parse(&push.topic));
        loop {
            self.control_flow(stop).await;
            if self.meanwhile(stop.run_until_cancelled(port.room())).await.is_none() {
                return Ok(());
            }
            let taken = self.meanwhile(source.take(&port.log, MAX_TAKE as u32, MAX_WAIT, stop)).await?;
            // The connection's other subscriptions to the subject get copies.
            let (to, mut bytes) =
                (inbox.as_ref().and_then(|inbox| port.address(inbox)).unwrap_or_else(|| self.to.clone()), 0);
            let offer = |message: Outgoing| {
                if stop.is_cancelled() {
                    return false;
                }
                bytes += message.size();
                port.send(Outgoing { subscriptions: Arc::clone(&to.subscriptions), ..message });
                true
            };
            source.hand_over(&port.log, taken, &mut self.about.last, offer).await;
            if bytes > 0 {
                self.bytes += bytes;
                self.beat_after(Instant::now());
            }
        }
    }

    /// Sends heartbeats while it waits for `work`.
    async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let now = Instant::now();
            self.about.touch(&self.port.log, now);
            if self.heartbeat_at.is_some_and(|at| at <= now) {
                let stalled_on =
                    self.asked.filter(|_| self.bytes >= WINDOW_BYTES).map(|token| self.flow_subject(token));
                // They would pile up for a client that does not read.
                if !self.port.is_full() {
                    self.port
                        .send(self.to.clone().message(heartbeat(self.about.last, stalled_on.as_deref()), Bytes::new()));
                }
                self.beat_after(now);
            }
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = sleep_until(self.heartbeat_at.into_iter().chain(self.about.touch_at).min()) => {}
            }
        }
    }

    fn beat_after(&mut self, now: Instant) {
        self.heartbeat_at =
            limit(self.about.config.idle_heartbeat).and_then(|nanos| now.checked_add(Duration::from_nanos(nanos)));
    }

    /// After a window, waits for the answer to the previous request, and sends the next.
    async fn control_flow(&mut self, stop: &CancellationToken) {
        if !self.about.config.flow_control || self.bytes < WINDOW_BYTES {
            return;
        }
        if self.asked.is_some() {
            let answered = Arc::clone(&self.answered);
            self.meanwhile(stop.run_until_cancelled(answered.notified())).await;
        }
        let token = rand::random();
        self.forget_request();
        self.port.flows.lock().insert(token, Arc::downgrade(&self.answered));
        (self.asked, self.bytes) = (Some(token), 0);
        let request = self.to.clone().message(status("100 FlowControl Request", &[]), Bytes::new());
        self.port.send(Outgoing { reply: Some(self.flow_subject(token)), ..request });
    }

    fn flow_subject(&self, token: u64) -> String {
        format!("$JS.FC._.{}.{}.{token:x}", self.about.name.stream, self.about.name.consumer)
    }

    fn forget_request(&mut self) {
        if let Some(token) = self.asked.take() {
            self.port.flows.lock().remove(&token);
        }
    }
}

impl Drop for Pusher<'_> {
    fn drop(&mut self) {
        self.forget_request();
    }
}
