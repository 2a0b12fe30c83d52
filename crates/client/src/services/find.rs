//! Finds services by the words of their names and descriptions.

use std::time::Duration;

use futures::future::BoxFuture;
use sinew_search::about;
use sinew_wire::Control;
use sinew_wire::find::{FoundRow, FoundRows, check_question};

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::services::FindError;

/// How long a search may take, besides the wait for other nodes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The result of [`Client::find`]. Iterating over it yields its services.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Found {
    /// Up to 20 services, the best match first.
    pub services: Vec<FoundService>,
    /// Zero if the whole realm was searched. Otherwise the number of nodes that did not answer.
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
        let ask = |request| Control::FindServices { request, question: question.to_owned(), wait_ms };
        let read = |answer| match answer {
            Control::ServicesFound { outcome, .. } => Some(outcome),
            _ => None,
        };

        let timeout = TIMEOUT.saturating_add(wait);
        let answer = shared.clock.timeout_at(deadline_in(timeout), shared.query(&shared.lookup_permits, ask, read));
        let ended = || shared.end_error(FindError::Closed, FindError::Refused);
        let outcome = answer.await.map_err(|_| FindError::TimedOut(timeout))?.ok_or_else(ended)?;
        outcome.map(Found::new).map_err(FindError::Refused)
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
