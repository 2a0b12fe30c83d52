//! What views show of the visitors, whose connections go silent and who move between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use sinew_client::{PeerId, Presence, View};

use crate::kernel;
use crate::kernel::clock::now;
use crate::rules::{GRACE, Rule, broken, disturbance, name};
use crate::truth::{Phase, RunId, Truth, truth};

/// After a reconnect, a view keeps what its new node has not listed for a few seconds.
const CONNECTED_FOR: Duration = Duration::from_secs(15);

/// How long a view may show an instance after its confirmed withdrawal.
const LEAVE_TIME: Duration = Duration::from_secs(5);

/// The node that has confirmed a withdrawal, and when.
type Confirmation = (PeerId, Duration);

/// The users whose withdrawal has begun.
static WITHDRAWN: Mutex<BTreeMap<String, Option<Confirmation>>> = Mutex::new(BTreeMap::new());

/// When a view has last been judged while some nodes did not reach each other.
static LAST_APART: Mutex<Duration> = Mutex::new(Duration::ZERO);

pub(crate) fn withdrawn(user: &str, confirmation: Option<Confirmation>) {
    WITHDRAWN.lock().insert(user.to_owned(), confirmation);
}

/// How many withdrawals have been confirmed, by how many nodes.
pub(crate) fn confirmed_withdrawals() -> (usize, usize) {
    let nodes: Vec<_> = WITHDRAWN.lock().values().flatten().map(|(node, _)| *node).collect();
    (nodes.len(), BTreeSet::from_iter(&nodes).len())
}

/// What one view of the visitors has shown.
pub(crate) struct Lobby {
    run: RunId,
    /// The latest state of each user, also of those that have left.
    latest: BTreeMap<String, u64>,
    shown: BTreeSet<String>,
}

impl Lobby {
    pub(crate) const fn new(run: RunId) -> Self {
        Self { run, latest: BTreeMap::new(), shown: BTreeSet::new() }
    }

    /// `connection` has the node of the view's client, and the time since which that connection works.
    pub(crate) fn check(&mut self, view: &View<Presence>, connection: Option<(PeerId, Duration)>) {
        let truth = truth();
        let host = name(&truth, self.run);
        let users = view.entries();

        for user in &users {
            let state: u64 = user.get("state").and_then(|state| state.parse().ok()).expect("a user has a state");
            let latest = self.latest.entry(user.name.clone()).or_default();
            if state < *latest {
                let user = &user.name;
                broken(Rule::PresenceOrder, || format!("a view on {host} shows {user} as {state} after {latest}"));
            }
            *latest = state.max(*latest);
        }

        let before = std::mem::replace(&mut self.shown, users.into_iter().map(|user| user.name).collect());
        let is_present = |user: &&String| truth.phase == Phase::Story && !WITHDRAWN.lock().contains_key(*user);
        if let Some(user) = before.difference(&self.shown).find(is_present) {
            disturbance(&truth, self.run, || format!("a leave of {user}, who has only reconnected"));
        }

        if !do_nodes_reach_each_other(&truth) {
            *LAST_APART.lock() = now();
        }
        if connection.is_some_and(|(node, since)| is_member(&truth, node) && since + CONNECTED_FOR <= now()) {
            self.check_withdrawals(&truth);
        }
    }

    fn check_withdrawals(&self, truth: &Truth) {
        let last_end = truth.runs.iter().filter_map(|run| run.ended).max();
        let together_since = last_end.unwrap_or_default().max(*LAST_APART.lock()) + GRACE;

        for user in &self.shown {
            let Some((node, confirmed)) = WITHDRAWN.lock().get(user).copied().flatten() else { continue };
            if is_member(truth, node) && confirmed.max(together_since) + LEAVE_TIME <= now() {
                broken(Rule::PresenceLeaves, || {
                    let (host, time) = (name(truth, self.run), confirmed.as_secs_f64());
                    format!("a view on {host} still shows {user}, whose withdrawal was confirmed at {time:.1} s")
                });
            }
        }
    }
}

fn is_member(truth: &Truth, node: PeerId) -> bool {
    truth.members().any(|(_, run)| run.key == Some(node))
}

fn do_nodes_reach_each_other(truth: &Truth) -> bool {
    let is_network_whole = kernel::with(|kernel| {
        kernel.network.cuts.is_empty() && kernel.network.ports.iter().all(|port| port.is_in_range)
    });

    let others = truth.members().count().saturating_sub(1);
    is_network_whole && truth.members().all(|(_, run)| run.has_run_for(Duration::ZERO) && run.peers.len() == others)
}
