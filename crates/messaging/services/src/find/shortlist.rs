//! Ranks the local services for a search.

use std::sync::Arc;

use sinew_connection::clock;
use sinew_overlay::Ask;
use sinew_search::{Question, Ranking, Shortlist};
use sinew_topic::Pattern;

use crate::find::protocol::{Answer, Search};
use crate::find::state::DiscoveryState;

impl DiscoveryState {
    /// Scans the local services that `keep` accepts. Uses a blocking thread, because there may be 100,000 of them.
    /// Returns `None` if the runtime shuts down.
    pub(crate) async fn shortlist(
        &self,
        question: Question,
        keep: Box<dyn Fn(&str) -> bool + Send>,
    ) -> Option<Shortlist> {
        let turn = Arc::clone(&self.scans).acquire_owned().await.ok()?;
        let (snapshot, now) = (self.snapshot.load_full(), clock::now());
        let scan = move || {
            let _turn = turn;
            let mut ranking = Ranking::new(&question);
            for service in snapshot.services().filter(|service| keep(service.name())) {
                ranking.add_instances(service.name(), service.live(now).map(|instance| &*instance.metadata));
            }
            ranking.shortlist()
        };
        tokio::task::spawn_blocking(scan).await.ok()
    }

    /// Answers another node's search in a task of its own, so that lookups don't wait for it.
    pub(crate) fn answer_search(self: &Arc<Self>, ask: Ask, search: Search) {
        let Ok(slot) = Arc::clone(&self.remote_searches).try_acquire_owned() else {
            return self.counts.asks_refused.inc();
        };
        let within: Vec<_> = search.within.iter().filter_map(|pattern| Pattern::parse(pattern).ok()).collect();
        let keep = Box::new(move |name: &str| within.iter().any(|pattern| pattern.matches(name)));
        let shared = Arc::clone(self);
        tokio::spawn(async move {
            if let Some(shortlist) = shared.shortlist(Question::new(&search.question), keep).await {
                shared.counts.asks_answered.inc();
                ask.reply(Answer::Shortlist(Box::new(shortlist)).encode());
            }
            drop(slot);
        });
    }
}
