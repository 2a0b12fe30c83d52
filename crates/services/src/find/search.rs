//! Searches the realm: asks every node that has services, and merges the answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::ready;
use futures::stream::{FuturesUnordered, StreamExt};
use hashbrown::HashSet;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use sinew_access::{Permit, Verb};
use sinew_search::{Question, Ranking};
use sinew_wire::find::{FoundRows, check_question};
use sinew_wire::{Limit, LookupOutcome, PeerId, Refusal};
use tokio::time::timeout;
use tracing::debug;

use crate::find::lookup::request_with_retry;
use crate::find::protocol::{self, Answer, MAX_PATTERNS, Search};
use crate::find::state::{DiscoveryState, MAX_SEARCHES};

/// How long a node may take to answer, unless the client sets a time.
const DEFAULT_WAIT: Duration = Duration::from_millis(200);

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
    wait: Duration,
}

/// Where a search gets the services of other nodes.
#[derive(Default)]
struct Sources {
    searchable: Vec<PeerId>,
    /// The services of the remaining nodes.
    lookups: Vec<(PeerId, Arc<str>)>,
    /// Nodes whose services exceed [`MAX_LOOKUPS`].
    skipped: Vec<PeerId>,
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
        let Ok(Ok(_turn)) = timeout(MAX_QUEUE_TIME, self.searches.acquire()).await else {
            self.metrics.limit_refused(Limit::Lookups).inc();
            return Err(Refusal::Limit { limit: Limit::Lookups, allowed: MAX_SEARCHES as u64 });
        };
        self.counts.searches.inc();
        let (question, sources) = (Question::new(text), self.sources(searchable));
        let wait = if wait.is_zero() { DEFAULT_WAIT } else { wait.min(self.config.fetch_timeout) };
        let search = RunningSearch { shared: self, permit, ranking: Mutex::new(Ranking::new(&question)), wait };
        let (silent, incomplete, ()) = tokio::join!(
            search.ask_nodes(text, &sources.searchable),
            search.look_up(sources.lookups),
            search.add_local(&question)
        );
        let missing: HashSet<_> = silent.into_iter().chain(incomplete).chain(sources.skipped).collect();
        missing.iter().for_each(|_| self.counts.search_nodes_missing.inc());
        // The directory may not list a new service yet.
        let mut rows = search.ranking.lock().results(|name| self.state.lock().directory.instances(name).max(1));
        // The permissions may have changed during the search.
        rows.retain(|row| search.may_call(&row.name));
        Ok(FoundRows::new(rows, missing.len() as u32))
    }

    fn sources(&self, searchable: &[PeerId]) -> Sources {
        let mut sources = Sources::default();
        for (node, names) in self.state.lock().directory.by_node() {
            if searchable.contains(node) {
                sources.searchable.push(*node);
                continue;
            }
            let room = MAX_LOOKUPS - sources.lookups.len();
            sources.lookups.extend(names.iter().take(room).map(|name| (*node, Arc::clone(name))));
            if names.len() > room {
                sources.skipped.push(*node);
            }
        }
        sources
    }
}

impl RunningSearch<'_> {
    fn may_call(&self, name: &str) -> bool {
        self.permit.may(Verb::Call, name)
    }

    async fn add_local(&self, question: &Question) {
        let permit = self.permit.clone();
        if let Some(shortlist) = self.shared.shortlist(question.clone(), move |name| permit.may(Verb::Call, name)).await
        {
            // The registry has checked the texts already.
            let _valid = self.ranking.lock().merge(shortlist, |_| true);
        }
    }

    /// Merges the shortlists of `nodes`. Returns those that gave none.
    async fn ask_nodes(&self, text: &str, nodes: &[PeerId]) -> Vec<PeerId> {
        let search = Search { question: text.to_owned(), within: callable_patterns(self.permit) };
        let request = &protocol::Question::Search(search).encode();
        let ask = |node| async move { self.ask(node, request.clone()).await.is_none().then_some(node) };
        let asking: FuturesUnordered<_> = nodes.iter().copied().map(ask).collect();
        asking.filter_map(ready).collect().await
    }

    async fn ask(&self, node: PeerId, request: Bytes) -> Option<()> {
        let answer = request_with_retry(self.shared.overlay.as_ref()?, node, request, self.wait).await.ok()?;
        let merge = |shortlist| Ok(self.ranking.lock().merge(shortlist, |name| self.may_call(name))?);
        let merged = Answer::decode_shortlist(&answer).and_then(merge);
        if let Err(problem) = &merged {
            self.shared.counts.answers_refused.inc();
            debug!(%node, ?problem, "a node sent an invalid answer to a search");
        }
        merged.ok()
    }

    /// Adds services by looking them up. Returns the nodes of those that failed.
    async fn look_up(&self, mut services: Vec<(PeerId, Arc<str>)>) -> Vec<PeerId> {
        services.retain(|(_, name)| self.may_call(name));
        // Mixes the nodes, so that a silent one does not take all slots at the start.
        services.shuffle(&mut rand::rng());
        let mut pending: HashSet<usize> = (0..services.len()).collect();
        let (wait, services) = (self.wait.max(LOOKUP_TIME), &services);
        let look_up = |index: usize| async move { (index, self.shared.lookup(&services[index].1, wait).await) };
        let lookups = futures::stream::iter(0..services.len()).map(look_up).buffer_unordered(CONCURRENT_LOOKUPS);
        let mut lookups = std::pin::pin!(lookups.take_until(tokio::time::sleep(wait)));
        while let Some((index, outcome)) = lookups.next().await {
            match outcome {
                LookupOutcome::Found(instances) => {
                    let metadata = instances.into_iter().map(|instance| instance.metadata);
                    self.ranking.lock().add_instances(&services[index].1, metadata);
                }
                LookupOutcome::NotFound => {}
                _ => continue,
            }
            pending.remove(&index);
        }
        pending.into_iter().map(|index| services[index].0).collect()
    }
}

/// Patterns that cover everything that the client may call. They may cover more, so answers are filtered again.
fn callable_patterns(permit: &Permit) -> Vec<String> {
    const ALL: &str = ">";
    let patterns: Vec<_> = permit.permissions().allowed(Verb::Call).map(|(_, pattern)| pattern.to_string()).collect();
    // No rule allows a name with a wildcard, so it passes only if no rules are enforced.
    if permit.may(Verb::Call, ALL) || patterns.len() > MAX_PATTERNS { vec![ALL.to_owned()] } else { patterns }
}
