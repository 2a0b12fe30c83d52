use std::time::Duration;

use sinew_topic::validate_topic;
use sinew_wire::{Control, LookupOutcome, Refusal, ServiceInstance};
use tokio::time::Instant;

use crate::client::Client;
use crate::clock::{DEADLINE_GRACE, deadline_in};
use crate::error::services::LookupError;

/// The default timeout of a lookup.
const LOOKUP: Duration = Duration::from_secs(5);

impl Client {
    /// Calls [`Client::lookup_within`] with a deadline of 5 s.
    ///
    /// # Errors
    /// Those of [`Client::lookup_within`].
    #[doc(alias = "discover")]
    pub async fn lookup(&self, name: impl AsRef<str> + Send) -> Result<Vec<ServiceInstance>, LookupError> {
        self.lookup_within(name, LOOKUP).await
    }

    /// Returns the instances of a service, at least one. If they do not fit into one answer, each lookup returns a
    /// different subset.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) {
    /// use sinew_client::LookupError;
    ///
    /// match client.lookup("images.resize").await {
    ///     Ok(instances) => println!("{} of them, one at {}", instances.len(), instances[0].node),
    ///     Err(LookupError::NotFound) => println!("nobody provides it"),
    ///     Err(error) => println!("not known: {error}"),
    /// }
    /// # }
    /// ```
    ///
    /// Within the deadline, it waits for a connection and retries after a reconnect. Cancel safe.
    ///
    /// # Errors
    /// [`LookupError`] distinguishes a missing service from an isolated node and from a timeout.
    pub async fn lookup_within(
        &self,
        name: impl AsRef<str> + Send,
        deadline: Duration,
    ) -> Result<Vec<ServiceInstance>, LookupError> {
        let name = name.as_ref();
        validate_topic(name)?;
        let until = deadline_in(deadline);
        let ask = |request| Control::Lookup { request, name: name.to_owned(), deadline_ms: left_ms(until).max(1) };
        let read = |reply| if let Control::LookupResult { outcome, .. } = reply { Some(outcome) } else { None };
        let shared = self.shared();
        let looked =
            shared.clock.timeout_at(until + DEADLINE_GRACE, shared.query(&shared.lookup_permits, ask, read)).await;
        match looked.map_err(|_| LookupError::TimedOut(deadline))?.ok_or(LookupError::Closed)? {
            LookupOutcome::Found(instances) if !instances.is_empty() => Ok(instances),
            LookupOutcome::Found(_) | LookupOutcome::NotFound => Err(LookupError::NotFound),
            LookupOutcome::NoPeers => Err(LookupError::NoPeers),
            LookupOutcome::TimedOut => Err(LookupError::TimedOut(deadline)),
            LookupOutcome::Refused(refusal) => Err(LookupError::Refused(refusal)),
            _ => Err(LookupError::Refused(Refusal::Unavailable("an answer this client does not know".into()))),
        }
    }
}

fn left_ms(until: Instant) -> u64 {
    u64::try_from(until.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u64::MAX)
}
