//! Fills the rows of a table. Each node has at most one open question about a service, which all readers share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use sinew_connection::clock;
use sinew_overlay::RequestError;
use sinew_wire::{Limit, PeerId, Refusal};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{self, sleep, timeout};
use tracing::debug;

use crate::find::listing::{Listing, RemoteInstance};
use crate::find::network::Network;
use crate::find::protocol::{Answer, MAX_INSTANCES, Question};
use crate::find::provider::ProvidersError;
use crate::find::state::DiscoveryState;
use crate::find::table::{Failure, Fetch, Origin, Table, Task};

/// A node that has sent this much of one listing is not asked for the rest.
const MAX_LISTING_BYTES: usize = 512 << 10;

/// Nodes that one table asks at once. The overlay refuses more than 256 dials at a time.
const ASKED_AT_ONCE: usize = 128;

/// The pause before a member that could not be asked is asked again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// First and longest backoff after a node refuses a question.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(400);

enum FetchError {
    Request(RequestError),
    Invalid,
}

impl DiscoveryState {
    /// The running fetch of a table, or a new one.
    pub(crate) fn fetch(&self, table: &mut Table) -> Result<Arc<Fetch>, ProvidersError> {
        if let Some(fetch) = table.fetch.upgrade() {
            return Ok(fetch);
        }
        let Ok(admission) = Arc::clone(&self.admitted_fetches).try_acquire_owned() else {
            self.metrics.limit_refused(Limit::Lookups).inc();
            let allowed = self.config.fetches as u64;
            return Err(ProvidersError::Refused(Refusal::Limit { limit: Limit::Lookups, allowed }));
        };

        let questions = Semaphore::new(ASKED_AT_ONCE);
        let fetch = Arc::new(Fetch { _admission: admission, turn: OnceCell::new(), questions });
        table.fetch = Arc::downgrade(&fetch);
        Ok(fetch)
    }

    /// Asks each of the nodes for up to `limit` instances, unless it is being asked or has only just failed.
    pub(crate) fn ask(
        self: &Arc<Self>,
        name: &str,
        table: &mut Table,
        nodes: &[PeerId],
        limit: usize,
    ) -> Result<(), ProvidersError> {
        let now = time::Instant::now();
        for &node in nodes {
            let fetch = self.fetch(table)?;
            let Some(row) = table.rows.get_mut(&node) else { continue };
            if row.question.is_some() || row.failure.as_ref().is_some_and(|failure| now < failure.retry_at) {
                continue;
            }

            // Other readers may still need as many instances as before.
            let limit = row.listing.as_ref().map_or(limit, |listing| listing.limit.max(limit));
            let origin = row.origin;
            let shared = Arc::clone(self);
            let name = name.to_owned();

            // A separate task, so that the question stays open for the others if this reader is cancelled.
            let task = tokio::spawn(async move {
                let result = shared.fetch_listing(&fetch, &name, node, origin, limit).await;
                shared.store(&name, node, result);
            });
            row.question = Some((Task(task.abort_handle()), None));
            row.asked.get_or_insert(now);
        }
        Ok(())
    }

    async fn fetch_listing(
        &self,
        fetch: &Fetch,
        name: &str,
        node: PeerId,
        origin: Origin,
        limit: usize,
    ) -> Result<Listing, FetchError> {
        let turn = fetch.turn.get_or_init(|| async { Arc::clone(&self.fetches).acquire_owned().await.ok() });
        timeout(self.config.fetch_timeout, turn).await.map_err(|_| FetchError::Request(RequestError::TimedOut))?;
        let _slot = fetch.questions.acquire().await;

        // A node that only the DHT names has often given the service up, and is not worth a link.
        let network = self.links.get().filter(|_| origin != Origin::Dht).or(self.network.as_ref());
        let network = network.ok_or(FetchError::Request(RequestError::Unreachable))?;
        let (instances, is_whole) = self.fetch_pages(&**network, name, node, limit).await?;

        let shortest_lease = instances.iter().map(|remote| Duration::from_millis(remote.instance.ttl_ms)).min();
        let ttl = shortest_lease.map_or(self.config.absent_ttl, |lease| lease.min(self.config.cache_ttl));
        let is_lasting = origin == Origin::Gossip && !instances.is_empty() && network.gossips_changes(&node);
        let fetched = clock::now();
        Ok(Listing { instances, limit, is_whole, fetched, expires: fetched + ttl, is_lasting })
    }

    /// Returns the instances, and whether the node has no others.
    async fn fetch_pages(
        &self,
        network: &dyn Network,
        name: &str,
        node: PeerId,
        limit: usize,
    ) -> Result<(Vec<RemoteInstance>, bool), FetchError> {
        let begun = clock::now();
        let mut instances = Vec::new();
        let mut bytes = 0;

        while instances.len() < limit && bytes < MAX_LISTING_BYTES {
            let max = (limit - instances.len()).min(MAX_INSTANCES);
            let start = instances.len() as u32;
            let question = Question::Listing { name: name.to_owned(), start, max: max as u32 };
            let left = self.config.fetch_timeout.saturating_sub(clock::since(begun));
            let answer =
                request_with_retry(network, node, question.encode(), left).await.map_err(FetchError::Request)?;
            let page = Answer::decode(&answer, node, name, max).map_err(|bad| {
                self.counts.answers_refused.inc();
                debug!(%node, ?bad, "a node sent an invalid answer to a lookup");
                FetchError::Invalid
            })?;

            for (departure, age_ms) in page.departures {
                let age = Duration::from_millis(age_ms.into());
                self.state.lock().departures.add_listed(node, name, departure, age, clock::now());
            }

            let is_last = !page.more || page.instances.is_empty();
            bytes += answer.len();
            instances.extend(page.instances);
            if is_last {
                return Ok((instances, !page.more));
            }
        }
        Ok((instances, false))
    }

    fn store(&self, name: &str, node: PeerId, result: Result<Listing, FetchError>) {
        let mut state = self.state.lock();
        state.cache.charge(result.as_ref().map_or(0, Listing::bytes));
        let Some(table) = state.cache.get(name) else { return };
        let Some(row) = table.rows.get_mut(&node) else { return };
        let Some((_task, outdated)) = row.question.take_if(|(task, _)| task.is_current()) else { return };

        row.holds_calls = false;
        match result {
            Ok(listing) => {
                row.listing = Some(Arc::new(listing));
                row.outdated = outdated;
                row.asked = None;
                row.failure = None;
            }
            Err(FetchError::Request(RequestError::Unreachable)) if row.origin == Origin::Dht => {
                table.rows.remove(&node);
            }
            Err(error) => row.failure = Some(failure(&error, row.origin)),
        }

        table.changed();
        state.watchers.listed(name);
        self.next_revision();
    }
}

fn failure(cause: &FetchError, origin: Origin) -> Failure {
    let error = match cause {
        FetchError::Request(RequestError::TimedOut) => ProvidersError::TimedOut,
        FetchError::Request(RequestError::Refused | RequestError::Busy) => {
            unavailable("the nodes that have the service are at their limit of lookups per second; try again later")
        }
        _ => unavailable("the nodes that have the service did not answer"),
    };
    let is_final = origin == Origin::Dht || matches!(cause, FetchError::Invalid);
    Failure { error, at: clock::now(), is_final, retry_at: time::Instant::now() + RETRY_PAUSE }
}

pub(crate) fn unavailable(why: &str) -> ProvidersError {
    ProvidersError::Refused(Refusal::Unavailable(why.to_owned()))
}

/// Sends a question and retries with backoff until `limit`. Retries if the node's rate limit refuses it, or if the
/// connection closes, as happens to one of two duplicate connections.
pub(crate) async fn request_with_retry(
    network: &dyn Network,
    node: PeerId,
    question: Bytes,
    limit: Duration,
) -> Result<Bytes, RequestError> {
    let begun = clock::now();
    let mut backoff = FIRST_BACKOFF;
    loop {
        let left = limit.saturating_sub(clock::since(begun));
        let answer = network.ask(node, question.clone(), left).await;
        let Err(RequestError::Refused | RequestError::Busy | RequestError::Lost) = answer else { return answer };
        if backoff >= limit.saturating_sub(clock::since(begun)) {
            return answer;
        }
        // Jitter spreads out questions that were refused together.
        let share = rand::rng().random_range(0.5..=1.0);
        sleep(backoff.mul_f64(share)).await;
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
}
