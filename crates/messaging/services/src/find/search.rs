//! Searches the realm: asks every node that has services, and merges the answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use hashbrown::HashSet;
use parking_lot::Mutex;
use sinew_access::{Permit, Verb};
use sinew_overlay::RequestError;
use sinew_search::{Question, Ranking, Shortlist};
use sinew_wire::find::{FoundRows, check_question};
use sinew_wire::{DecodeError, Limit, PeerId, Refusal};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::find::fetch::{RETRY_PAUSE, request_with_retry};
use crate::find::protocol::{self, Answer, MAX_PATTERNS, Search};
use crate::find::state::{DiscoveryState, MAX_SEARCHES};

/// How long a member may take to answer, unless the client sets a time. The SDK waits 5 s for the whole search.
const DEFAULT_WAIT: Duration = Duration::from_millis(4_500);

/// How long a search waits for other searches before it is refused.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(2);

/// One search in progress.
struct RunningSearch<'a> {
    shared: &'a Arc<DiscoveryState>,
    permit: &'a Permit,
    ranking: Mutex<Ranking<'a>>,
    until: Instant,
}

/// Where a search gets the services of other nodes.
struct Sources {
    /// The nodes that have services, or may have.
    asked: HashSet<PeerId>,
    /// The nodes that are unreachable, or whose services are not in the directory yet.
    skipped: HashSet<PeerId>,
}

impl DiscoveryState {
    /// See [`crate::find::Discovery::search`].
    pub(crate) async fn search(
        self: &Arc<Self>,
        permit: &Permit,
        text: &str,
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
        let arriving = self.knowledge.borrow().arriving(Instant::now().into_std());
        let mut knowledge = self.watch_knowledge();
        let arrived = knowledge.wait_for(|knowledge| {
            knowledge.arriving(Instant::now().into_std()).iter().all(|node| !arriving.contains(node))
        });
        let _is_late = timeout(until.saturating_duration_since(Instant::now()) / 2, arrived).await.is_err();

        let (question, sources) = (Question::new(text), self.sources(&arriving));
        let search = RunningSearch { shared: self, permit, ranking: Mutex::new(Ranking::new(&question)), until };
        let missing = search.add_all(text, &question, sources).await;
        missing.iter().for_each(|_| self.counts.search_nodes_missing.inc());
        // The directory may not list a new service yet.
        let mut rows = search.ranking.lock().results(|name| self.state.lock().directory.instances(name).max(1));
        // The permissions may have changed during the search.
        rows.retain(|row| search.may_call(&row.name));
        Ok(FoundRows::new(rows, missing.len() as u32))
    }

    /// `awaited` are the members whose services were on their way when the search began.
    fn sources(&self, awaited: &[PeerId]) -> Sources {
        let knowledge = self.knowledge.borrow();
        let now = Instant::now().into_std();
        let mut skipped: HashSet<_> = knowledge.unlisted(now).into_iter().collect();
        skipped.extend(knowledge.arriving(now).into_iter().filter(|node| awaited.contains(node)));
        drop(knowledge);

        let state = self.state.lock();
        let listed = state.directory.by_node().map(|(node, _)| *node);
        Sources { asked: listed.chain(state.coverage.partial()).collect(), skipped }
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
        let Sources { asked, skipped: mut missing } = sources;
        let search = Search { question: text.to_owned(), within: callable_patterns(self.permit) };
        let request = protocol::Question::Search(search).encode();
        // A job that fails returns its node.
        let mut jobs = FuturesUnordered::<BoxFuture<'_, Result<(), PeerId>>>::new();
        for node in asked {
            jobs.push(Box::pin(self.ask(node, &request)));
        }
        jobs.push(Box::pin(self.add_local(question)));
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
}

/// Patterns that cover everything that the client may call. They may cover more, so answers are filtered again.
fn callable_patterns(permit: &Permit) -> Vec<String> {
    const ALL: &str = ">";
    let patterns: Vec<_> = permit.permissions().allowed(Verb::Call).map(|(_, pattern)| pattern.to_string()).collect();
    // No rule allows a name with a wildcard, so it passes only if no rules are enforced.
    if permit.may(Verb::Call, ALL) || patterns.len() > MAX_PATTERNS { vec![ALL.to_owned()] } else { patterns }
}
