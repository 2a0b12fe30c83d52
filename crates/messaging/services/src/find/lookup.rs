//! Looks up a service: local leases first, then the cache, then the nodes that have it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use rand::RngExt;
use sinew_overlay::{DhtError, RequestError};
use sinew_wire::{Limit, LookupOutcome, PeerId, Refusal};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};
use tracing::debug;

use crate::find::cache::{FetchOutcome, RemoteInstance, RemoteInstances};
use crate::find::locate::Located;
use crate::find::network::Network;
use crate::find::protocol::{Answer, MAX_INSTANCES, Question};
use crate::find::scope::Scope;
use crate::find::state::{DiscoveryState, RunningFetch};
use crate::find::view::Unseen;

/// Maximum pages fetched from one node per lookup.
const MAX_PAGES: usize = 8;

/// Nodes that one fetch asks at once. The overlay refuses more than 256 dials at a time.
const ASKED_AT_ONCE: usize = 128;

/// How long to wait for the remaining nodes, which may be dead, once one node has returned instances.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// First and longest backoff after a node refuses a question.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(400);

impl DiscoveryState {
    /// See [`crate::find::Discovery::lookup`].
    pub(crate) async fn lookup(self: &Arc<Self>, name: &str, deadline: Duration) -> LookupOutcome {
        let now = Instant::now();
        let was_joining = self.is_joining();
        let mut found = self.local_instances(name, now);
        let remote = match self.cached_entry(name, !found.is_empty(), Scope::Listing, now) {
            Some(entry) => {
                self.cached.hits.inc();
                FetchOutcome::Known(entry)
            }
            None => {
                self.cached.misses.inc();
                self.fetch_remote(name, !found.is_empty(), Scope::Listing, deadline).await
            }
        };
        match remote {
            FetchOutcome::Known(entry) if was_joining && found.is_empty() && entry.is_empty() => LookupOutcome::NoPeers,
            FetchOutcome::Known(entry) => {
                found.extend(entry.instances(Instant::now()));
                LookupOutcome::found(found)
            }
            _ if !found.is_empty() => LookupOutcome::found(found),
            FetchOutcome::NoPeers => LookupOutcome::NoPeers,
            FetchOutcome::TimedOut => LookupOutcome::TimedOut,
            FetchOutcome::Refused(refusal) => LookupOutcome::Refused(refusal),
        }
    }

    /// A node that is joining cannot tell that nobody has a service.
    pub(crate) fn is_joining(&self) -> bool {
        self.view.borrow().has(&Unseen::Joining)
    }

    fn cached_entry(&self, name: &str, is_local: bool, scope: Scope, now: Instant) -> Option<Arc<RemoteInstances>> {
        self.entries
            .get(name)
            .filter(|entry| entry.is_fresh(now) && entry.scope >= scope && (is_local || !entry.local_only))
    }

    /// Fetches a service from other nodes after a cache miss. A `limit` of zero means the default timeout.
    pub(crate) fn fetch_remote<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        is_local: bool,
        scope: Scope,
        limit: Duration,
    ) -> BoxFuture<'a, FetchOutcome> {
        // Boxed so that it is compiled here, and not again in every crate that awaits it.
        Box::pin(async move {
            let limit = if limit.is_zero() { self.config.lookup_timeout } else { limit }.min(self.config.fetch_timeout);
            let begun = Instant::now();
            let (outcome, joined) = self.join(name, is_local, scope, limit).await;
            let left = limit.saturating_sub(begun.elapsed());
            // The shared fetch began earlier and may have used up its time, so try once more.
            if joined && !left.is_zero() && matches!(outcome, FetchOutcome::TimedOut | FetchOutcome::Refused(_)) {
                return self.join(name, is_local, scope, left).await.0;
            }
            outcome
        })
    }

    /// Waits for the running fetch of a name, or starts one. Also returns whether one was already running.
    async fn join(self: &Arc<Self>, name: &str, is_local: bool, scope: Scope, limit: Duration) -> (FetchOutcome, bool) {
        let alone = self.is_alone();
        let mut joined = false;
        let mut done = {
            let now = Instant::now();
            let mut state = self.state.lock();
            // Another task may have filled the cache meanwhile.
            if let Some(entry) = self.cached_entry(name, is_local, scope, now) {
                return (FetchOutcome::Known(entry), false);
            }
            if let Some((_, fetch)) = state.running_fetches.get(name).filter(|(running, _)| *running >= scope) {
                joined = true;
                fetch.clone()
            } else {
                let nodes = state.directory.nodes_of(name, self.turn(), scope.nodes(&self.config));
                let is_whole = state.coverage.is_whole();
                let instances = if is_whole { state.directory.instances(name) } else { u32::MAX };
                let reached = scope.reached(nodes.len(), instances, &self.config);
                if nodes.is_empty() && is_local && is_whole {
                    let entry = Arc::new(RemoteInstances::local_only(now, self.config.cache_ttl));
                    self.entries.insert(name.into(), Arc::clone(&entry));
                    return (FetchOutcome::Known(entry), false);
                }
                let Some(network) = self.network.clone() else { return (self.without_peers(now), false) };
                if nodes.is_empty() && alone {
                    return (self.without_peers(now), false);
                }
                let Ok(permit) = Arc::clone(&self.admitted_fetches).try_acquire_owned() else {
                    self.metrics.limit_refused(Limit::Lookups).inc();
                    let allowed = self.config.fetches as u64;
                    return (FetchOutcome::Refused(Refusal::Limit { limit: Limit::Lookups, allowed }), false);
                };
                let (sender, done) = watch::channel(None);
                let name: Arc<str> = name.into();
                state.running_fetches.insert(Arc::clone(&name), (reached, done.clone()));
                let shared = Arc::clone(self);
                // A separate task, so that the fetch continues for the others if this lookup is cancelled.
                tokio::spawn(async move {
                    let outcome = match timeout(shared.config.fetch_timeout, shared.fetches.acquire()).await {
                        Ok(Ok(_turn)) => shared.fetch(&*network, &name, nodes, scope, reached).await,
                        _ => FetchOutcome::TimedOut,
                    };
                    shared.store(&name, &sender.subscribe(), &outcome);
                    sender.send_replace(Some(outcome));
                    drop(permit);
                });
                done
            }
        };
        let outcome = match timeout(limit, done.wait_for(Option::is_some)).await {
            Ok(Ok(outcome)) => outcome.clone().unwrap_or(FetchOutcome::TimedOut),
            Ok(Err(_ended)) => unavailable("the lookup was interrupted"),
            Err(_) => FetchOutcome::TimedOut,
        };
        (outcome, joined)
    }

    /// The outcome when there is no node to ask: `NoPeers` if peers are expected, otherwise an empty result.
    fn without_peers(&self, now: Instant) -> FetchOutcome {
        if self.overlay.is_some() && self.should_have_peers() {
            return FetchOutcome::NoPeers;
        }
        FetchOutcome::Known(Arc::new(RemoteInstances::fetched(Vec::new(), now, Duration::ZERO)))
    }

    /// Caches the result of a fetch, unless the name was invalidated while it ran.
    fn store(&self, name: &Arc<str>, fetch: &RunningFetch, outcome: &FetchOutcome) {
        let mut state = self.state.lock();
        if state.running_fetches.get(name).is_some_and(|(_, current)| current.same_channel(fetch)) {
            state.running_fetches.remove(name);
            if let FetchOutcome::Known(entry) = outcome {
                self.entries.insert(Arc::clone(name), Arc::clone(entry));
            }
        }
    }

    async fn fetch(
        &self,
        network: &dyn Network,
        name: &Arc<str>,
        nodes: Vec<PeerId>,
        scope: Scope,
        reached: Scope,
    ) -> FetchOutcome {
        let Located { nodes, are_members } = match self.locate(name, nodes, scope).await {
            Ok(located) => located,
            Err(DhtError::NoPeers) => return self.without_peers(Instant::now()),
            Err(DhtError::TimedOut) => return FetchOutcome::TimedOut,
            Err(error) => return unavailable(&error.to_string()),
        };
        let stragglers = self.patience(STRAGGLER_TIMEOUT, &nodes);
        let questions: Vec<_> = nodes.into_iter().map(|node| self.ask(network, name, node, scope)).collect();
        let mut asked = stream::iter(questions).buffer_unordered(ASKED_AT_ONCE);
        let (mut instances, mut answered, mut timed_out, mut failed) = (Vec::new(), false, false, false);
        let mut busy = false;
        let mut listed = Vec::new();
        let deadline = tokio::time::Instant::now() + self.config.fetch_timeout;
        let mut until = deadline;
        loop {
            let result = match timeout_at(until, asked.next()).await {
                Ok(Some(result)) => result,
                Ok(None) => break,
                Err(_) => {
                    timed_out = true;
                    break;
                }
            };
            match result {
                Ok(listing) => {
                    // A node that was asked on the off chance says nothing about those that are silent.
                    answered |= !listing.instances.is_empty() || self.is_directory_whole();
                    // Many nodes take longer than a few, so a wider fetch goes on while answers keep coming.
                    if !listing.instances.is_empty() && (instances.is_empty() || scope > Scope::Sample) {
                        until = deadline.min(tokio::time::Instant::now() + stragglers);
                    }
                    listed.extend(listing.is_whole.then_some(listing.node));
                    instances.extend(listing.instances);
                }
                Err(Failure::TimedOut) => timed_out = true,
                Err(Failure::Busy) => busy = true,
                Err(Failure::Gone) => failed |= are_members,
                Err(Failure::Other) => failed = true,
            }
        }
        if !answered && timed_out {
            return FetchOutcome::TimedOut;
        }
        if !answered && busy {
            return unavailable(
                "the nodes that have the service are at their limit of lookups per second; try again later",
            );
        }
        if !answered && failed {
            return unavailable("the nodes that have the service did not answer");
        }
        let complete = !instances.is_empty() && !timed_out && !failed && !busy;
        let ttl = if complete { self.config.cache_ttl } else { self.config.absent_ttl };
        FetchOutcome::Known(Arc::new(
            RemoteInstances::fetched(instances, Instant::now(), ttl).covering(reached, listed),
        ))
    }

    /// Fetches the instances of one node.
    async fn ask(
        &self,
        network: &dyn Network,
        name: &Arc<str>,
        node: PeerId,
        scope: Scope,
    ) -> Result<Listing, Failure> {
        let begun = Instant::now();
        let mut instances: Vec<RemoteInstance> = Vec::new();
        for _ in 0..MAX_PAGES {
            let max = scope.instances_per_node(&self.config).saturating_sub(instances.len()).min(MAX_INSTANCES);
            if max == 0 {
                break;
            }
            let start = u32::try_from(instances.len()).unwrap_or(u32::MAX);
            let question = Question::Instances { name: name.as_ref().to_owned(), start, max: max as u32 };
            let limit = self.config.fetch_timeout.saturating_sub(begun.elapsed());
            let answer = request_with_retry(network, node, question.encode(), limit).await.map_err(Failure::of)?;
            let page = Answer::decode(&answer, node, name, max).map_err(|bad| {
                self.counts.answers_refused.inc();
                debug!(%node, ?bad, "a node sent an invalid answer to a lookup");
                Failure::Other
            })?;
            let more = page.more && !page.instances.is_empty();
            instances.extend(page.instances);
            if !more {
                return Ok(Listing { node, instances, is_whole: !page.more });
            }
        }
        Ok(Listing { node, instances, is_whole: false })
    }
}

/// Sends a question and retries with backoff until `limit`. Retries if the node's rate limit refuses it, or if the
/// connection closes, as happens to one of two duplicate connections.
pub(crate) async fn request_with_retry(
    network: &dyn Network,
    node: PeerId,
    question: Bytes,
    limit: Duration,
) -> Result<Bytes, RequestError> {
    let begun = Instant::now();
    let mut backoff = FIRST_BACKOFF;
    loop {
        let left = limit.saturating_sub(begun.elapsed());
        let answer = network.ask(node, question.clone(), left).await;
        let Err(RequestError::Refused | RequestError::Busy | RequestError::Lost) = answer else { return answer };
        if backoff >= limit.saturating_sub(begun.elapsed()) {
            return answer;
        }
        // Jitter spreads out questions that were refused together.
        let share = rand::rng().random_range(0.5..=1.0);
        tokio::time::sleep(backoff.mul_f64(share)).await;
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
}

/// What one node has answered.
struct Listing {
    node: PeerId,
    instances: Vec<RemoteInstance>,
    is_whole: bool,
}

/// Why a fetch from one node failed.
enum Failure {
    TimedOut,
    /// The node is unreachable.
    Gone,
    /// The node kept refusing the question.
    Busy,
    Other,
}

impl Failure {
    fn of(error: RequestError) -> Self {
        match error {
            RequestError::TimedOut => Self::TimedOut,
            RequestError::Unreachable => Self::Gone,
            RequestError::Refused | RequestError::Busy => Self::Busy,
            _ => Self::Other,
        }
    }
}

fn unavailable(why: &str) -> FetchOutcome {
    FetchOutcome::Refused(Refusal::Unavailable(why.to_owned()))
}
