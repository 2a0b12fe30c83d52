//! Finds services by the words of their names and descriptions.

use std::pin::pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use sinew_search::{Question, Ranking, about};
use sinew_wire::find::{FoundRow, FoundRows, check_question};
use sinew_wire::{Control, Features, Refusal, ServiceSummaryRow};
use tokio::time::Instant;

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::services::{FindError, LookupError};

/// How long a search may take, besides the wait for other nodes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// With a node that cannot search, the client runs this many lookups at once, and gives each at least this time.
const CONCURRENT_LOOKUPS: usize = 64;
const LOOKUP_TIME: Duration = Duration::from_secs(2);

/// The result of [`Client::find`]. Iterating over it yields its services.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Found {
    /// Up to 20 services, the best match first.
    pub services: Vec<FoundService>,
    /// Zero if the whole realm was searched. Otherwise the number of nodes that did not answer or, if the client's node
    /// is too old to search, the number of failed lookups.
    pub missing: u32,
}

/// A service that matches a question.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct FoundService {
    /// The name to call or look up.
    pub name: String,
    /// Its description; empty if it has none.
    pub about: String,
    /// How well it matches, from 0 to 1. Only a service that the question names reaches 1.
    pub fit: f64,
    /// Its instances in the realm.
    pub instances: u32,
    /// The metadata of the instance whose description matches best.
    pub metadata: Vec<(String, String)>,
}

impl Client {
    /// Ranks the services that this client may call by the words that their names and
    /// [descriptions](crate::Service::about) share with `question`. Synonyms do not match.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::FindError> {
    /// for service in client.find("print a label for my parcel").await? {
    ///     println!("{:.2} {}: {}", service.fit, service.name, service.about);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It returns as soon as all members have answered, and takes at most 5 s, including reconnects. Cancel safe.
    ///
    /// # Errors
    /// [`FindError`]. The question may have up to 512 bytes.
    #[doc(alias = "search")]
    pub async fn find(&self, question: impl AsRef<str> + Send) -> Result<Found, FindError> {
        self.find_with_wait(question, Duration::ZERO).await
    }

    /// Like [`Client::find`], but gives other nodes `wait` to answer, up to 10 s. Zero means the default.
    ///
    /// # Errors
    /// As [`Client::find`].
    pub async fn find_with_wait(&self, question: impl AsRef<str> + Send, wait: Duration) -> Result<Found, FindError> {
        self.boxed_search(question.as_ref(), wait).await
    }

    /// Boxed, so that the search is compiled once and not for each caller.
    fn boxed_search<'a>(&'a self, question: &'a str, wait: Duration) -> BoxFuture<'a, Result<Found, FindError>> {
        Box::pin(self.search(question, wait))
    }

    async fn search(&self, question: &str, wait: Duration) -> Result<Found, FindError> {
        let shared = self.shared();
        check_question(question).map_err(FindError::Question)?;
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let ask = |request, features: Features| match features.contains(Features::FIND) {
            true => Control::FindServices { request, question: question.to_owned(), wait_ms },
            // An older node would close the link.
            false => Control::ListServices { request, after: None },
        };
        let timeout = TIMEOUT.saturating_add(wait);
        let (until, timed_out) = (deadline_in(timeout), |_| FindError::TimedOut(timeout));
        let answer = shared.clock.timeout_at(until, shared.query_by_features(&shared.lookup_permits, ask, Some)).await;
        let ended = || shared.end_error(FindError::Closed, FindError::Refused);
        let listing = match answer.map_err(timed_out)?.ok_or_else(ended)? {
            Control::ServicesFound { outcome, .. } => return outcome.map(Found::new).map_err(FindError::Refused),
            Control::ServicePage { services, more: false, .. } => Ok(services),
            _ => shared.clock.timeout_at(until, self.services().all()).await.map_err(timed_out)?,
        };
        let services = listing.map_err(|_| ended())?;
        Ok(Found::new(self.rank_by_lookups(&Question::new(question), &services, wait.max(LOOKUP_TIME), until).await))
    }

    /// Looks up every service and ranks them here. A service whose lookup fails is ranked by its name alone.
    async fn rank_by_lookups(
        &self,
        question: &Question,
        services: &[ServiceSummaryRow],
        wait: Duration,
        until: Instant,
    ) -> FoundRows {
        let look_up = |index: usize| async move {
            let name = services[index].name.as_str();
            let outcome = match wait.min(until.saturating_duration_since(Instant::now())) {
                Duration::ZERO => Err(LookupError::TimedOut(wait)),
                left => self.lookup_any(name, left).await,
            };
            (name, outcome)
        };
        let mut lookups = pin!(stream::iter(0..services.len()).map(look_up).buffer_unordered(CONCURRENT_LOOKUPS));
        let (mut ranking, mut missing) = (Ranking::new(question), 0);
        while let Some((name, outcome)) = lookups.next().await {
            match outcome {
                Ok(found) => ranking.add_instances(name, found.into_iter().map(|instance| instance.metadata)),
                Err(LookupError::NotFound | LookupError::Refused(Refusal::Denied(_))) => {}
                Err(_) => {
                    missing += 1;
                    ranking.add(name, Vec::new());
                }
            }
        }
        let instances = |name: &str| services.iter().find(|row| row.name == name).map_or(0, |row| row.instances);
        FoundRows { rows: ranking.results(instances), missing }
    }
}

impl Found {
    fn new(FoundRows { rows, missing }: FoundRows) -> Self {
        let service = |row: FoundRow| FoundService {
            about: about(&row.metadata).to_owned(),
            fit: row.fit(),
            name: row.name,
            instances: row.instances,
            metadata: row.metadata,
        };
        Self { services: rows.into_iter().map(service).collect(), missing }
    }
}

impl IntoIterator for Found {
    type Item = FoundService;
    type IntoIter = std::vec::IntoIter<FoundService>;

    fn into_iter(self) -> Self::IntoIter {
        self.services.into_iter()
    }
}
