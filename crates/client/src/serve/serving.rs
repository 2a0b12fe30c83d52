use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sinew_wire::{Control, ProviderHealth};
use tokio::time::Instant;

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::services::AnnounceError;
use crate::serve::procedure::{Procedure, ServedEntry};
use crate::serve::stopping::handled_call;
use crate::services::lease::Lease;
use crate::signal::stop_requested;
use crate::state::State;

/// A procedure being served. It keeps the client connected. Dropping it withdraws the procedure and ends its open
/// calls.
#[must_use = "dropping it withdraws the procedure"]
pub struct Serving {
    pub(crate) lease: Arc<Lease>,
    pub(crate) procedure: Arc<Procedure>,
    pub(crate) client: Client,
}

impl Serving {
    /// Name of the procedure.
    pub fn name(&self) -> &str {
        self.lease.name()
    }

    /// The time to live that the node last granted.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// Whether the node holds the lease. See [`Announcement::is_announced`](crate::Announcement::is_announced).
    pub fn is_announced(&self) -> bool {
        self.lease.is_active()
    }

    /// The number of calls that are running or queued in this process.
    pub fn open_calls(&self) -> usize {
        self.procedure.open_calls()
    }

    /// Reports the provider's health. Nodes prefer other providers while it is [`ProviderHealth::Degraded`], and send
    /// no calls while it is [`ProviderHealth::Down`].
    pub fn health(&self, health: ProviderHealth) {
        if self.procedure.set_health(health) {
            let lease = self.lease.number;
            self.client.shared().with(|state| {
                if state.leases.contains_key(&lease) {
                    state.send_if_up(&Control::ServeHealth { lease, health });
                }
            });
        }
    }

    /// Waits until the lease has ended permanently. See [`Announcement::ended`](crate::Announcement::ended). Cancel
    /// safe.
    pub async fn ended(&self) -> AnnounceError {
        self.lease.wait_ended().await
    }

    /// Serves until SIGTERM or Ctrl-C, and then [stops](Serving::stop), so that a deploy fails no call. From now on
    /// these signals no longer end the process. Join it with those of the other procedures, and [close](Client::close)
    /// the client afterwards, which sends the last answers.
    ///
    /// Dropping the future withdraws the procedure, and ends its open calls.
    ///
    /// # Errors
    /// The lease has [ended](Serving::ended).
    #[doc(alias = "sigterm", alias = "graceful_shutdown")]
    pub async fn run(self) -> Result<(), AnnounceError> {
        self.procedure.set_stops_at_signal();
        tokio::select! {
            () = stop_requested() => {}
            ended = self.ended() => return Err(ended),
        }

        self.client.shared().change_stopping(State::begin_stops_at_signal);
        self.stop().await
    }

    /// Counts the procedure as stopping. Call it for all procedures that are about to [stop](Serving::stop) in separate
    /// tasks, so that the first waits for the others.
    #[doc(hidden)]
    pub fn begin_stop(&self) {
        self.client.shared().change_stopping(|state| state.begin_stop(&self.lease));
    }

    /// Withdraws the procedure and waits for its open calls to finish. Calls that the node has already sent to this
    /// client are executed. New calls, and those that wait at the node for a free slot, go to other providers. If there
    /// is none, the waiting calls wait for one until their deadline. Endless streams are ended after the
    /// [close timeout](crate::Builder::close_timeout).
    ///
    /// Procedures of one client that stop at the same time wait for each other, and their handlers can still call each
    /// other. A task that a handler has spawned must name its [parent](crate::CallBuilder::parent) for that. This lasts
    /// at most until the calls from before the stop have ended and the close timeout has passed.
    ///
    /// Dropping the future still withdraws the procedure, and ends its open calls.
    ///
    /// # Errors
    /// [`AnnounceError::Closed`]: the client was closed before the node had answered.
    #[doc(alias = "drain")]
    pub async fn stop(self) -> Result<(), AnnounceError> {
        let shared = self.client.shared();
        let mut stop = Stop::begin(&self.client, Arc::clone(&self.lease), Arc::clone(&self.procedure));
        let withdrawn = stop.withdraw().await;

        // A handler that stops a procedure must not wait for its own call.
        let own_call = handled_call();
        let is_other = |call: &ServedEntry| Some(call.pipe.call) != own_call;
        let late = deadline_in(shared.config.close_timeout);
        let is_over = |state: &State| {
            state.have_stopped(is_other) || (Instant::now() >= late && !state.has_calls_from_before_stop())
        };

        let mut stopping = pin!(async {
            tokio::select! {
                () = stop.serve_on_demand() => {}
                () = shared.until_stopping(is_over) => {}
                () = shared.done.cancelled() => {}
            }
            stop.finish().await;
        });
        while shared.clock.timeout_at(deadline_in(shared.config.close_timeout), &mut stopping).await.is_err() {
            shared.end_endless(&self.procedure);
            shared.stopping_changed.notify_waiters();
        }
        withdrawn
    }
}

impl Client {
    /// If handlers are running, stops all procedures together and waits for their calls, at most until `limit`.
    pub(crate) async fn finish_calls(&self, limit: Instant) {
        let shared = self.shared();
        let own_call = handled_call();
        let is_awaited =
            |call: &ServedEntry| call.until.is_some() && Some(call.pipe.call) != own_call && !call.pipe.has_ended();

        let served: Vec<_> = {
            let state = shared.state.lock();
            if !state.serving.open.values().any(is_awaited) {
                return;
            }
            let running = state.served().filter(|(_, procedure)| !procedure.is_stopping());
            running.map(|(lease, procedure)| (Arc::clone(lease), Arc::clone(procedure))).collect()
        };

        let mut stops: Vec<_> =
            served.into_iter().map(|(lease, procedure)| Stop::begin(self, lease, procedure)).collect();
        let serving = join_all(stops.iter_mut().map(|stop| async move {
            let _closed = stop.withdraw().await;
            stop.serve_on_demand().await;
        }));
        let stopped = async {
            tokio::select! {
                _never = futures::future::join(serving, std::future::pending::<()>()) => {}
                () = shared.until_stopping(|state| state.have_stopped(is_awaited)) => {}
            }
        };
        let _cut_off = shared.clock.timeout_at(limit, stopped).await;

        // The end of the client no longer finds these leases.
        for stop in stops {
            stop.lease.end(AnnounceError::Closed);
        }
    }
}

/// The stop of one procedure.
struct Stop<'a> {
    client: &'a Client,
    lease: Arc<Lease>,
    procedure: Arc<Procedure>,
    /// The leases with which it was served again. Dropping one would end its open calls.
    again: Vec<Serving>,
}

impl<'a> Stop<'a> {
    fn begin(client: &'a Client, lease: Arc<Lease>, procedure: Arc<Procedure>) -> Self {
        client.shared().change_stopping(|state| state.begin_stop(&lease));
        Self { client, lease, procedure, again: Vec::new() }
    }

    /// Withdraws the latest lease.
    async fn withdraw(&self) -> Result<(), AnnounceError> {
        let shared = self.client.shared();
        let latest = self.again.last().map_or(&self.lease, |serving| &serving.lease);
        let withdrawn = shared.withdraw_and_wait(latest).await;

        shared.change_stopping(|state| state.set_withdrawn(self.lease.number, true));
        withdrawn
    }

    /// Serves the procedure whenever a handler of a stopping procedure uses it. Returns only if that fails.
    async fn serve_on_demand(&mut self) {
        let shared = self.client.shared();
        let first = Arc::clone(&self.lease);
        let name = first.name();

        loop {
            shared.until_stopping(|state| state.is_used_while_stopping(name) && !state.serves(name)).await;
            if let Err(error) = self.serve_again().await {
                tracing::warn!(procedure = name, %error, "cannot serve a stopping procedure for the handlers that call it");
                return self.leave();
            }

            shared.until_stopping(|state| !state.is_used_while_stopping(name)).await;
            let _closed = self.withdraw().await;
        }
    }

    async fn serve_again(&mut self) -> Result<(), AnnounceError> {
        let shared = self.client.shared();
        shared.with(|state| state.set_withdrawn(self.lease.number, false));

        let (lease, answer) = shared.offer(self.lease.offer.clone()).await?;
        let number = lease.number;
        self.again.push(Serving { lease, procedure: Arc::clone(&self.procedure), client: self.client.clone() });
        answer.await.unwrap_or(Err(AnnounceError::Closed))?;

        shared.change_stopping(|state| state.report_held(number));
        Ok(())
    }

    /// Withdraws the procedure for good, and waits for its open calls.
    async fn finish(&self) {
        self.leave();
        let _closed = self.withdraw().await;
        self.procedure.idle().await;
    }

    /// From now on, no nested call waits for this procedure.
    fn leave(&self) {
        self.client.shared().change_stopping(|state| state.serving.stopping.remove(&self.lease.number));
    }
}

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.client.shared().withdraw(&self.lease);
        self.client.shared().unserve(self.lease.number);
    }
}

debug_fields!(Serving, name());
