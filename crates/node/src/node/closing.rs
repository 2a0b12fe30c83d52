//! The orderly end of a node.

use std::pin::pin;
use std::time::Duration;

use sinew_connection::clock;
use tokio::time::timeout;
use tracing::{info, warn};

use super::Node;
use crate::drain::{DrainBudget, Step};
use crate::fixed_ports::released;
use crate::unsent::Unsent;
use crate::{Settings, replicated_log};

/// Time reserved at the end of a drain for goodbyes to other nodes.
const GOODBYES: Duration = Duration::from_secs(1);

/// How long a node without a limit of its own keeps going while its last messages are on their way.
const PATIENCE: Duration = Duration::from_secs(30);

/// The part of that time which the store and the retained values leave to the links.
const LINKS_RESERVE: Duration = Duration::from_secs(8);

/// quinn keeps a socket for three probe timeouts after an unanswered dial, which is about 3 s.
const PORT_RELEASE: Duration = Duration::from_secs(4);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Time allowed for exporting the last spans, even after the drain timeout.
#[cfg(feature = "otlp")]
const LAST_SPANS: Duration = Duration::from_millis(500);

/// How a drain ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Drained {
    /// Clients disconnected at the drain timeout with messages still queued.
    pub cut: usize,
}

/// What a node had to give up when it was closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Closed {
    /// Messages that the node had accepted and could not hand over. If it is 0, the other nodes and the store have
    /// everything that was waiting for them.
    ///
    /// It counts a message once for each node that has not confirmed it, and once if it still waited for the store. It
    /// includes the messages for nodes that are still unreachable, and those that reached nobody because this node
    /// had not met its realm yet. A retained value that no other node has confirmed counts even without subscribers.
    /// An uplink that still has messages for its hub counts as one.
    pub discarded: u64,
    /// Those of the discarded messages and retained values that the realm never had a chance to get: the node has
    /// bootstrap addresses or an invite with hosts, and has not met its realm. Values that are saved in the data
    /// directory don't count, because the next run passes them on. Closing the client of [`Node::client`] fails unless this is 0.
    pub stranded: u64,
    /// Clients disconnected at the drain timeout with messages still queued.
    pub cut: usize,
}

/// The time limits of a drain.
#[derive(Debug, Clone, Copy)]
struct Limits {
    usual: Duration,
    /// Applies while links are being opened or data is moving.
    longest: Duration,
}

impl Limits {
    const fn strict(limit: Duration) -> Self {
        Self { usual: limit, longest: limit }
    }

    fn of(drain_timeout: Duration) -> Self {
        let is_default = drain_timeout == Settings::default().drain_timeout;
        Self { usual: drain_timeout, longest: if is_default { PATIENCE } else { drain_timeout } }
    }
}

impl Node {
    /// Fails the readiness check, finishes open calls while refusing new ones, stops accepting connections, delivers
    /// queued messages, says goodbye to clients and leaves the realm. Health and metrics remain available.
    ///
    /// Connections still open after [`Settings::drain_timeout`] are closed. If that has its default value, the node
    /// keeps going for up to 30 s while links to other nodes are being opened or data is moving.
    ///
    /// If this future is dropped, the remaining steps are skipped and the node stays unready. Call
    /// [`Node::shutdown`] to finish them.
    pub async fn drain(&self) -> Drained {
        Drained { cut: self.wind_down(Limits::of(self.drain_timeout)).await.cut }
    }

    /// Runs [`Node::drain`], then stops the admin server and all remaining tasks. [`Node::close`] also says whether
    /// messages were discarded.
    pub async fn shutdown(self) -> Drained {
        Drained { cut: self.close().await.cut }
    }

    /// Like [`Node::shutdown`], but also returns the number of messages that the node could not deliver.
    ///
    /// ```no_run
    /// # async fn run(node: sinew_node::Node) {
    /// let closed = node.close().await;
    /// assert_eq!(closed.discarded, 0, "some subscribers have not got the last messages");
    /// # }
    /// ```
    pub async fn close(self) -> Closed {
        let limits = Limits::of(self.drain_timeout);
        Box::pin(self.close_with(limits, PORT_RELEASE)).await
    }

    /// Like [`Node::close`], but gives up after `limit` even if data is still moving.
    pub async fn close_within(self, limit: Duration) -> Closed {
        Box::pin(self.close_with(Limits::strict(limit), PORT_RELEASE)).await
    }

    /// For `sinew up`. A supervisor kills that process soon after its signal, so the drain timeout holds even while data
    /// is moving. The end of the process frees the ports.
    #[doc(hidden)]
    pub async fn close_before_exit(self) -> Closed {
        let limits = Limits::strict(self.drain_timeout);
        Box::pin(self.close_with(limits, Duration::ZERO)).await
    }

    async fn close_with(mut self, limits: Limits, port_release: Duration) -> Closed {
        let begun = clock::now();

        // First, so that `sinew check` does not take a script that is ending for a node that is not ready.
        if let Some(socket) = self.admin_socket.take() {
            socket.shutdown().await;
        }

        let closed = self.wind_down(limits).await;
        if let Some(admin) = self.admin.take() {
            admin.shutdown().await;
        }
        info!(name = self.handles.name, "stopped");

        let ports = std::mem::take(&mut self.fixed_udp_ports);
        drop(self);
        let _still_bound =
            timeout(port_release.min(limits.longest.saturating_sub(clock::since(begun))), released(&ports)).await;
        closed
    }

    async fn wind_down(&self, limits: Limits) -> Closed {
        let begun = clock::now();
        let budget = DrainBudget::new(limits.usual, begun);
        let left = |step| budget.left(step, clock::now());
        let longest_left = || limits.longest.saturating_sub(clock::since(begun));

        crate::leaving::announce_retirement(&self.handles);
        let closing = self.handles.realm.begin_closing();
        self.serving.fail("draining");
        self.tasks.end();

        // The next steps can take seconds, and a queued call that started meanwhile might be cut off.
        self.handles.realm.calls.hand_over();

        self.live.leave().await;
        info!(name = self.handles.name, clients = self.client_count(), "draining");

        // Leaves and HTTP clients move first, while this node still takes their calls.
        let requests = async {
            let _late = timeout(left(Step::Calls) * 2 / 3, self.protocol_server.finish_requests()).await;
        };
        tokio::join!(
            requests,
            self.handles.log.hand_over(left(Step::Calls).min(replicated_log::DRAIN_STEP)),
            self.leaves.hand_over(left(Step::Calls) * 2 / 3),
        );
        self.handles.realm.finish_calls(left(Step::Calls)).await;
        let cut = self.handles.gateway.drain(left(Step::Clients)).await;
        let (is_uplink_empty, ()) = tokio::join!(
            self.leaves.drain(left(Step::Clients)),
            self.handles.realm.report_departures(left(Step::Clients).min(GOODBYES)),
        );

        self.flush_store(left(Step::Clients).max(GOODBYES), longest_left().saturating_sub(LINKS_RESERVE)).await;
        if self.handles.log.view().borrow().stopping {
            // The leader may stop as soon as it hears that this node has finished.
            self.handles.realm.flush(left(Step::Clients).min(replicated_log::DRAIN_STEP)).await;
        }
        self.handles.log.wait_for_others(left(Step::Clients)).await;
        let _late = timeout(replicated_log::DRAIN_STEP, self.handles.streams.store_queued()).await;
        let (unsent, unheard) = (Unsent::of(&self.handles), self.handles.pubsub.early_messages().unheard);
        if unheard > 0 {
            warn!(messages = unheard, "messages have reached nobody, because this node had not met its realm yet");
        }
        let _late = timeout(replicated_log::DRAIN_STEP, self.handles.log.stop()).await;

        // Links close after the clients, whose last messages may still be on their way to other nodes.
        let mesh = self.handles.realm.others.as_ref().map(|others| &others.mesh);
        let for_heir = left(Step::Links).saturating_sub(2 * GOODBYES).max(longest_left().saturating_sub(LINKS_RESERVE));
        self.retained.hand_over(mesh, for_heir).await;

        let usual = left(Step::Links).saturating_sub(GOODBYES);
        let (unconfirmed, values_at_risk) =
            self.handles.realm.deliver(closing, usual, longest_left().saturating_sub(GOODBYES)).await;
        let undelivered = unconfirmed + values_at_risk;
        if undelivered > 0 {
            warn!(messages = undelivered, "the node stops with messages that other nodes have not confirmed");
        }
        let (if_saved, if_unsaved) = (unsent.stranded(true), unsent.stranded(false));
        let _late = timeout(longest_left().max(GOODBYES), self.handles.realm.leave()).await;
        let are_saved = self.retained.save().await;
        let stranded = if are_saved { if_saved } else { if_unsaved };

        // Traces go last, to include the deliveries made during the drain.
        #[cfg(feature = "otlp")]
        if let Some(traces) = &self.traces {
            let _late = timeout(left(Step::Links).max(LAST_SPANS), traces.finish()).await;
        }
        if cut > 0 {
            warn!(cut, "the drain timed out with messages still queued for clients");
        }
        let discarded = unsent.messages() + undelivered + u64::from(!is_uplink_empty);
        if let Some(admin) = &self.admin {
            // The next run passes on the retained values that are saved.
            let lost = if are_saved { unsent.plain() + unconfirmed + u64::from(!is_uplink_empty) } else { discarded };
            admin.report_drain(lost.max(stranded));
        }
        Closed { discarded: discarded.max(stranded), stranded, cut }
    }

    /// Waits for the store for up to `usual`, and for up to `longest` while other nodes may still answer for it.
    async fn flush_store(&self, usual: Duration, longest: Duration) {
        let begun = clock::now();
        let is_promising = || {
            self.handles.realm.others.as_ref().is_some_and(|others| {
                let knows_streams = !self.handles.pubsub.intake().is_in_doubt();
                others.mesh.is_joining() || (knows_streams && others.mesh.peer_count() > 0)
            })
        };

        let mut flush = pin!(self.handles.streams.flush());
        let mut wait = usual;
        while timeout(wait, &mut flush).await.is_err() {
            if clock::since(begun) >= longest || !is_promising() {
                return warn!("the drain timed out with unacknowledged messages still waiting for the store");
            }
            wait = POLL_INTERVAL;
        }
    }
}
