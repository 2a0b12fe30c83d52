use std::sync::Arc;
use std::time::Duration;

use sinew_wire::{Control, ProviderHealth};

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::services::AnnounceError;
use crate::serve::procedure::Procedure;
use crate::services::lease::Lease;
use crate::signal::stop_requested;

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
    /// The lease has [ended](Serving::ended), as after a change of the access list.
    #[doc(alias = "sigterm", alias = "graceful_shutdown")]
    pub async fn run(self) -> Result<(), AnnounceError> {
        tokio::select! {
            () = stop_requested() => {}
            ended = self.ended() => return Err(ended),
        }
        self.stop().await
    }

    /// Withdraws the procedure and waits for its open calls to finish. Calls already in transit are executed; new ones
    /// go to other providers. Endless streams are ended after the [close timeout](crate::Builder::close_timeout).
    ///
    /// Dropping the future still withdraws the procedure, and ends its open calls.
    ///
    /// # Errors
    /// [`AnnounceError::Closed`]: the client was closed before the node had answered.
    #[doc(alias = "drain")]
    pub async fn stop(self) -> Result<(), AnnounceError> {
        let shared = self.client.shared();
        let withdrawn = shared.withdraw_and_wait(&self.lease).await;

        while shared.clock.timeout_at(deadline_in(shared.config.close_timeout), self.procedure.idle()).await.is_err() {
            shared.end_endless(self.lease.number);
        }
        withdrawn
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.client.shared().withdraw(&self.lease);
        self.client.shared().unserve(self.lease.number);
    }
}

debug_fields!(Serving, name());
