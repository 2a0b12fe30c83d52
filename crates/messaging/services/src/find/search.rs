//! Searches the realm: asks every node that has services, and merges the answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use hashbrown::HashSet;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use sinew_access::{Permit, Verb};
use sinew_overlay::RequestError;
use sinew_search::{Question, Ranking, Shortlist};
use sinew_wire::find::{FoundRows, check_question};
use sinew_wire::{DecodeError, Limit, LookupOutcome, PeerId, Refusal};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::find::fetch::{RETRY_PAUSE, request_with_retry};
use crate::find::protocol::{self, Answer, MAX_PATTERNS, Search};
use crate::find::state::{DiscoveryState, MAX_SEARCHES};

/// How long a member may take to answer, unless the client sets a time. The SDK waits 5 s for the whole search.
const DEFAULT_WAIT: Duration = Duration::from_millis(4_500);

/// How long a search waits for other searches before it is refused.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(2);

/// The services of nodes that cannot search are looked up: this many at most, this many at once, and for this long.
const MAX_LOOKUPS: usize = 2_000;
const CONCURRENT_LOOKUPS: usize = 128;
const LOOKUP_TIME: Duration = Duration::from_secs(2);

/// One search in progress.
struct RunningSearch<'a> {
    shared: &'a Arc<DiscoveryState>,
    permit: &'a Permit,
    ranking: Mutex<Ranking<'a>>,
    lookup_slots: Semaphore,
    until: Instant,
}

/// Where a search gets the services of other nodes.
#[derive(Default)]
struct Sources {
    searchable: Vec<PeerId>,
    /// The services of the remaining nodes.
    lookups: Vec<(PeerId, Arc<str>)>,
    /// Nodes whose services exceed [`MAX_LOOKUPS`], or are not in the directory.
    skipped: HashSet<PeerId>,
}

impl DiscoveryState {
    /// See [`crate::find::Discovery::search`].
    pub(crate) async fn search(
        self: &Arc<Self>,
        permit: &Permit,
        text: &str,
        searchable: &[PeerId],
        wait: Duration,
    ) -> Result<FoundRows, Refusal> {
        check_question(text)?;
        let begun = Instant::now();
        let Ok(Ok(_turn)) = timeout(MAX_QUEUE_TIME, self.searches.acquire()).await else {
            self.metrics.limit_refused(Limit::Lookups).inc();
            return Err(Refusal::Limit { limit: Limit::Lookups, allowed: MAX_SEARCHES as u64 });
        };
        self.counts.searches.inc();
        let until =
            if wait.is_zero() { begun + DEFAULT_WAIT } else { Instant::now() + wait.min(self.config.fetch_timeout) };

        // The members that are known already keep half of the time for their answers.
        let arriving = self.knowledge.borrow().arriving();
        let mut knowledge = self.knowledge.subscribe();
        let arrived = knowledge.wait_for(|knowledge| knowledge.arriving().iter().all(|node| !arriving.contains(node)));
        let _is_late = timeout(until.saturating_duration_since(Instant::now()) / 2, arrived).await.is_err();

        let (question, sources) = (Question::new(text), self.sources(searchable, &arriving));
        let (ranking, lookup_slots) = (Mutex::new(Ranking::new(&question)), Semaphore::new(CONCURRENT_LOOKUPS));
        let search = RunningSearch { shared: self, permit, ranking, lookup_slots, until };
        let missing = search.add_all(text, &question, sources).await;
        missing.iter().for_each(|_| self.counts.search_nodes_missing.inc());
        // The directory may not list a new service yet.
        let mut rows = search.ranking.lock().results(|name| self.state.lock().directory.instances(name).max(1));
        // The permissions may have changed during the search.
        rows.retain(|row| search.may_call(&row.name));
        Ok(FoundRows::new(rows, missing.len() as u32))
    }

    /// `awaited` are the members whose services were on their way when the search began.
    fn sources(&self, searchable: &[PeerId], awaited: &[PeerId]) -> Sources {
        let mut sources = Sources::default();
        let knowledge = self.knowledge.borrow();
        sources.skipped.extend(knowledge.unreachable(None, Instant::now().into_std()));
        sources.skipped.extend(knowledge.arriving().into_iter().filter(|node| awaited.contains(node)));
        drop(knowledge);

        let state = self.state.lock();
        for (node, names) in state.directory.by_node() {
            if searchable.contains(node) {
                sources.searchable.push(*node);
                continue;
            }
            let room = MAX_LOOKUPS - sources.lookups.len();
            sources.lookups.extend(names.iter().take(room).map(|name| (*node, Arc::clone(name))));
            if names.len() > room {
                sources.skipped.insert(*node);
            }
        }

        for node in state.coverage.partial() {
            if !searchable.contains(&node) {
                sources.skipped.insert(node);
            } else if !sources.searchable.contains(&node) {
                sources.searchable.push(node);
            }
        }
        sources
    }
}

impl RunningSearch<'_> {
    fn may_call(&self, name: &str) -> bool {
        self.permit.may(Verb::Call, name)
    }

    fn merge(&self, shortlist: Shortlist) -> Result<(), DecodeError> {
        self.ranking.lock().merge(shortlist, |name| self.may_call(name))
    }

    /// Adds the services of all sources concurrently. Returns the nodes whose services may be missing.
    async fn add_all(&self, text: &str, question: &Question, sources: Sources) -> HashSet<PeerId> {
        let Sources { searchable, mut lookups, skipped: mut missing } = sources;
        let search = Search { question: text.to_owned(), within: callable_patterns(self.permit) };
        let request = protocol::Question::Search(search).encode();
        // A job that fails returns its node.
        let mut jobs = FuturesUnordered::<BoxFuture<'_, Result<(), PeerId>>>::new();
        for node in searchable {
            jobs.push(Box::pin(self.ask(node, &request)));
        }
        jobs.push(Box::pin(self.add_local(question)));
        // Mixes the nodes, so that a silent one does not take all slots at the start.
        lookups.shuffle(&mut rand::rng());
        let until = self.until.max(Instant::now() + LOOKUP_TIME);
        for (node, name) in lookups.iter().filter(|(_, name)| self.may_call(name)) {
            jobs.push(Box::pin(self.look_up(*node, name, until)));
        }
        while let Some(result) = jobs.next().await {
            missing.extend(result.err());
        }
        missing
    }

    async fn add_local(&self, question: &Question) -> Result<(), PeerId> {
        let permit = self.permit.clone();
        let keep = Box::new(move |name: &str| permit.may(Verb::Call, name));
        let shortlist = self.shared.shortlist(question.clone(), keep).await;
        shortlist.and_then(|shortlist| self.merge(shortlist).ok()).ok_or(self.shared.node)
    }

    /// Merges the shortlist of another node.
    async fn ask(&self, node: PeerId, request: &Bytes) -> Result<(), PeerId> {
        let answer = tokio::select! {
            answer = self.keep_asking(node, request) => answer.ok_or(node)?,
            () = self.departure(node) => return self.unless_drained(node),
        };
        Answer::decode_shortlist(&answer).and_then(|shortlist| Ok(self.merge(shortlist)?)).map_err(|problem| {
            self.shared.counts.answers_refused.inc();
            debug!(%node, ?problem, "a node sent an invalid answer to a search");
            node
        })
    }

    /// The first contact with a member may need a detour, which is found only after a dial has failed.
    async fn keep_asking(&self, node: PeerId, request: &Bytes) -> Option<Bytes> {
        let network = self.shared.network.as_deref()?;
        loop {
            let left = self.until.saturating_duration_since(Instant::now());
            match request_with_retry(network, node, request.clone(), left).await {
                Err(RequestError::Unreachable) if Instant::now() + RETRY_PAUSE < self.until => sleep(RETRY_PAUSE).await,
                answer => return answer.ok(),
            }
        }
    }

    /// Waits until the node is no longer a member.
    async fn departure(&self, node: PeerId) {
        loop {
            sleep(RETRY_PAUSE).await;
            if self.shared.has_left(&node) {
                return;
            }
        }
    }

    /// A node that has said goodbye has no services any more. One that has failed may still have them.
    fn unless_drained(&self, node: PeerId) -> Result<(), PeerId> {
        let unreachable = self.shared.knowledge.borrow().unreachable(None, Instant::now().into_std());
        if unreachable.contains(&node) { Err(node) } else { Ok(()) }
    }

    /// Adds one service of a node that cannot search.
    async fn look_up(&self, node: PeerId, name: &str, until: Instant) -> Result<(), PeerId> {
        let _slot = self.lookup_slots.acquire().await;
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(node);
        }
        let report = self.shared.lookup(name, left).await;
        match report.outcome {
            LookupOutcome::Found(instances) => {
                self.ranking.lock().add_instances(name, instances.into_iter().map(|instance| instance.metadata));
                if report.missing.contains(&node) { Err(node) } else { Ok(()) }
            }
            LookupOutcome::NotFound => Ok(()),
            _ => Err(node),
        }
    }
}

/// Patterns that cover everything that the client may call. They may cover more, so answers are filtered again.
fn callable_patterns(permit: &Permit) -> Vec<String> {
    const ALL: &str = ">";
    let patterns: Vec<_> = permit.permissions().allowed(Verb::Call).map(|(_, pattern)| pattern.to_string()).collect();
    // No rule allows a name with a wildcard, so it passes only if no rules are enforced.
    if permit.may(Verb::Call, ALL) || patterns.len() > MAX_PATTERNS { vec![ALL.to_owned()] } else { patterns }
}
