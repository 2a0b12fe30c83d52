use std::time::Duration;

use sinew_topic::validate_topic;
use sinew_wire::{Control, LookupOutcome, PeerId, Refusal, ServiceInstance};
use tokio::time::Instant;
use tracing::warn;

use crate::client::Client;
use crate::clock::{DEADLINE_GRACE, deadline_in};
use crate::error::services::LookupError;

/// The default timeout of a lookup.
const LOOKUP: Duration = Duration::from_secs(5);

/// A client that polls a service warns of incomplete lookups at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The result of [`Client::lookup_report`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LookupReport {
    /// The instances that were found.
    pub providers: Vec<ServiceInstance>,
    /// Up to 32 nodes that may have further instances: members that have not answered in time, and nodes that had the
    /// service when they became unreachable. The client's own node is among them if it has not met its realm.
    pub missing: Vec<PeerId>,
    /// Whether these are all instances in the realm. It is false if a node is missing, or if the instances do not fit
    /// into one answer.
    pub complete: bool,
}

/// What the node has answered. A refused lookup does not say what is missing.
struct Answer {
    outcome: LookupOutcome,
    missing: Vec<PeerId>,
    is_complete: bool,
}

impl Answer {
    fn read(control: Control) -> Option<Self> {
        match control {
            Control::LookupResult { outcome, .. } => Some(Self { outcome, missing: Vec::new(), is_complete: false }),
            Control::LookupReported { report, .. } => {
                let is_complete = report.missing.is_empty() && !report.is_cut;
                Some(Self { outcome: report.outcome, missing: report.missing, is_complete })
            }
            _ => None,
        }
    }
}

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
    /// It returns as soon as every member that may have the service has answered. At the deadline it returns what it
    /// has found and logs a warning. Use [`Client::lookup_report`] to learn which nodes are missing.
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
        self.lookup_marked(name.as_ref(), deadline).await.map(|report| report.providers)
    }

    /// [`Client::lookup_within`] for Python, whose list can say whether it is complete.
    #[doc(hidden)]
    pub async fn lookup_marked(&self, name: &str, deadline: Duration) -> Result<LookupReport, LookupError> {
        let Answer { outcome, missing, is_complete } = self.ask_for_instances(name, deadline).await?;
        let providers = instances_of(outcome, deadline)?;

        if !missing.is_empty() && self.may_warn_of_lookup() {
            let nodes: Vec<_> = missing.iter().map(PeerId::short).collect();
            warn!(
                service = name,
                nodes = nodes.join(" "),
                "the lookup may be incomplete, because nodes have not answered"
            );
        }
        Ok(LookupReport { providers, missing, complete: is_complete })
    }

    /// Like [`Client::lookup_within`], but also says whether the result is complete, and names the missing nodes.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::LookupError> {
    /// let robots = client.lookup_report("robot.version", std::time::Duration::from_secs(5)).await?;
    /// println!("{} robots", robots.providers.len());
    /// for node in &robots.missing {
    ///     println!("no answer from {node}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// The name is invalid, the node has refused the lookup or has not answered, or the client is closed. A lookup
    /// that finds nothing is no error.
    pub async fn lookup_report(
        &self,
        name: impl AsRef<str> + Send,
        deadline: Duration,
    ) -> Result<LookupReport, LookupError> {
        let Answer { outcome, missing, is_complete } = self.ask_for_instances(name.as_ref(), deadline).await?;

        match instances_of(outcome, deadline) {
            Ok(providers) => Ok(LookupReport { providers, missing, complete: is_complete }),
            Err(LookupError::NotFound) => Ok(LookupReport { providers: Vec::new(), missing, complete: is_complete }),
            Err(error @ LookupError::Refused(_)) if missing.is_empty() => Err(error),
            Err(_) => Ok(LookupReport { providers: Vec::new(), missing, complete: false }),
        }
    }

    /// Succeeds if the service has an instance. The error comes with the other nodes that are missing.
    pub(crate) async fn lookup_any(&self, name: &str, deadline: Duration) -> Result<(), (LookupError, Vec<PeerId>)> {
        let answer = self.ask_for_instances(name, deadline).await;
        let Answer { outcome, mut missing, .. } = answer.map_err(|error| (error, Vec::new()))?;
        let own = self.connection().map(|connection| connection.node);
        missing.retain(|node| Some(*node) != own);

        instances_of(outcome, deadline).map(drop).map_err(|error| (error, missing))
    }

    async fn ask_for_instances(&self, name: &str, deadline: Duration) -> Result<Answer, LookupError> {
        validate_topic(name)?;
        let until = deadline_in(deadline);
        let ask = |request| Control::Lookup { request, name: name.to_owned(), deadline_ms: left_ms(until).max(1) };

        let shared = self.shared();
        let asking = shared.query(&shared.lookup_permits, ask, Answer::read);
        let answer = shared.clock.timeout_at(until + DEADLINE_GRACE, asking).await;
        let ended = || shared.end_error(LookupError::Closed, LookupError::Refused);
        answer.map_err(|_| LookupError::TimedOut(deadline))?.ok_or_else(ended)
    }

    fn may_warn_of_lookup(&self) -> bool {
        let now = Instant::now();
        let mut state = self.shared().state.lock();
        let is_due = state.next_lookup_warning.is_none_or(|next| next <= now);
        if is_due {
            state.next_lookup_warning = Some(now + WARNING_INTERVAL);
        }
        is_due
    }
}

fn instances_of(outcome: LookupOutcome, deadline: Duration) -> Result<Vec<ServiceInstance>, LookupError> {
    match outcome {
        LookupOutcome::Found(instances) if !instances.is_empty() => Ok(instances),
        LookupOutcome::Found(_) | LookupOutcome::NotFound => Err(LookupError::NotFound),
        LookupOutcome::NoPeers => Err(LookupError::NoPeers),
        LookupOutcome::TimedOut => Err(LookupError::TimedOut(deadline)),
        LookupOutcome::Refused(refusal) => Err(LookupError::Refused(refusal)),
        _ => Err(LookupError::Refused(Refusal::Unavailable("an answer this client does not know".into()))),
    }
}

fn left_ms(until: Instant) -> u64 {
    u64::try_from(until.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u64::MAX)
}
