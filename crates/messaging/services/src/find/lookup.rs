//! Looks up all instances of a service, and names the nodes whose instances may be missing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::{LookupOutcome, LookupReport, PeerId};
use tokio::time::{self, timeout_at};

use crate::find::cache::{FetchOutcome, RemoteInstances};
use crate::find::fetch::{RETRY_PAUSE, Source};
use crate::find::scope::Scope;
use crate::find::state::DiscoveryState;

/// The longest deadline of a lookup. By then the membership has given up on any node that stays silent.
const MAX_DEADLINE: Duration = Duration::from_secs(60);

/// What one fetch has brought, and the members that have not answered it.
struct Remote {
    outcome: FetchOutcome,
    silent: Vec<PeerId>,
    /// Whether asking those members again may help.
    may_improve: bool,
}

impl Remote {
    fn of(outcome: FetchOutcome) -> Self {
        Self { outcome, silent: Vec::new(), may_improve: false }
    }
}

fn is_complete_listing(entry: &RemoteInstances) -> bool {
    entry.scope >= Scope::Listing && entry.silent.is_empty()
}

impl DiscoveryState {
    /// See [`crate::find::Discovery::lookup_report`].
    pub(crate) async fn lookup(self: &Arc<Self>, name: &str, deadline: Duration) -> LookupReport {
        let limit = if deadline.is_zero() { self.config.lookup_timeout } else { deadline.min(MAX_DEADLINE) };
        let until = time::Instant::now() + limit;

        // Members that come up later are not awaited, so that a busy realm cannot prolong the lookup.
        let mut view = self.view.subscribe();
        let mut arriving = view.borrow().arriving();
        let mut was_joining = self.is_joining();

        // Each node that has the service now is asked or named as missing, unless it gives the service up.
        let mut expected = view.borrow().unreachable(Some(name), Instant::now());
        expected.extend(self.listed_nodes(name));
        let mut remote = self.remote_instances(name, until).await;

        while (remote.may_improve || !arriving.is_empty() || !self.returned(name, &expected, &remote).is_empty())
            && time::Instant::now() < until
        {
            let _is_unchanged = timeout_at(until.min(time::Instant::now() + RETRY_PAUSE), view.changed()).await;
            let still_arriving = view.borrow_and_update().arriving();
            arriving.retain(|node| still_arriving.contains(node));
            was_joining = self.is_joining();

            // The deadline may cut this fetch short, so that it knows less than the previous one.
            let next = self.remote_instances(name, until).await;
            let is_cut_short = time::Instant::now() >= until;
            if !is_cut_short
                || matches!(next.outcome, FetchOutcome::Known(_)) && next.silent.len() <= remote.silent.len()
            {
                remote = next;
            }
        }

        remote.silent.extend(arriving);
        self.report(name, remote, &expected, was_joining)
    }

    fn listed_nodes(&self, name: &str) -> Vec<PeerId> {
        self.state.lock().directory.nodes_of(name, 0, Scope::Listing.nodes(&self.config))
    }

    /// The `expected` nodes that the fetch has skipped because they were unreachable, and that are back by now.
    fn returned(&self, name: &str, expected: &[PeerId], remote: &Remote) -> Vec<PeerId> {
        let entry = match &remote.outcome {
            FetchOutcome::Known(entry) if !entry.is_cut => entry,
            _ => return Vec::new(),
        };

        let was_asked = |node: &PeerId| entry.has_all_of(node) || remote.silent.contains(node);
        let mut skipped: Vec<_> =
            expected.iter().copied().filter(|node| *node != self.node && !was_asked(node)).collect();
        if skipped.is_empty() {
            return skipped;
        }

        // A node that returns is first arriving and then listed, so this order cannot miss it.
        let arriving = self.view.borrow().arriving();
        let listed = self.listed_nodes(name);
        skipped.retain(|node| arriving.contains(node) || listed.contains(node));
        skipped
    }

    /// The instances on other nodes, from the cache or from a fetch. At `until` it takes the answers so far.
    async fn remote_instances(self: &Arc<Self>, name: &str, until: time::Instant) -> Remote {
        let is_local = self.snapshot.load().get(name).is_some_and(|here| here.live(Instant::now()).next().is_some());
        if let Some(entry) = self.cached_entry(name, is_local, is_complete_listing) {
            self.cached.hits.inc();
            return Remote::of(FetchOutcome::Known(entry));
        }

        self.cached.misses.inc();
        let mut fetch = match self.source(name, is_local, Scope::Listing, is_complete_listing) {
            Source::Known(outcome) => return Remote::of(outcome),
            Source::Started(fetch) | Source::Joined(fetch) => fetch,
        };
        let _is_late = timeout_at(until, fetch.wait_for(|progress| progress.is_over)).await.is_err();

        let progress = fetch.borrow();
        let last = progress.outcome.clone().filter(|_| progress.is_over);
        match &progress.answers {
            Some(answers) => Remote {
                outcome: last.unwrap_or_else(|| answers.outcome(&self.config, Instant::now())),
                silent: answers.silent(),
                may_improve: !answers.are_final() && !answers.silent().is_empty(),
            },
            None => Remote::of(last.unwrap_or(FetchOutcome::TimedOut)),
        }
    }

    fn report(&self, name: &str, remote: Remote, expected: &[PeerId], was_joining: bool) -> LookupReport {
        let now = Instant::now();
        let mut found = self.local_instances(name, now);
        let has_more_here = self.snapshot.load().get(name).is_some_and(|here| here.len() > self.config.instances_taken);

        let mut is_cut = has_more_here;
        let mut missing = self.view.borrow().unreachable(Some(name), now);
        missing.extend(self.returned(name, expected, &remote));

        let Remote { outcome, silent, .. } = remote;
        let nothing = match outcome {
            FetchOutcome::Known(entry) => {
                found.extend(entry.instances(now));
                is_cut |= entry.is_cut;
                if was_joining {
                    LookupOutcome::NoPeers
                } else if silent.is_empty() {
                    LookupOutcome::NotFound
                } else {
                    LookupOutcome::TimedOut
                }
            }
            FetchOutcome::NoPeers => LookupOutcome::NoPeers,
            FetchOutcome::TimedOut => LookupOutcome::TimedOut,
            FetchOutcome::Refused(refusal) => LookupOutcome::Refused(refusal),
        };

        // If the other nodes could not be asked at all, this node stands for them.
        let has_failed = !matches!(nothing, LookupOutcome::NotFound | LookupOutcome::NoPeers) && silent.is_empty();
        missing.extend((was_joining || has_failed).then_some(self.node));

        // A node that has restarted counts as missing only until its providers are back.
        missing.retain(|node| *node == self.node || found.iter().all(|instance| instance.node != *node));
        missing.extend(silent);
        missing.sort_unstable();
        missing.dedup();

        let outcome = if found.is_empty() { nothing } else { LookupOutcome::Found(found) };
        LookupReport::new(outcome, missing, is_cut)
    }
}
