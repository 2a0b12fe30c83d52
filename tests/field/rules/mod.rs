//! The promises of the manual, as rules that judge every run against the [truth](crate::truth).

pub(crate) mod calls;
pub(crate) mod complete;
pub(crate) mod idle;
pub(crate) mod messages;
pub(crate) mod order;
pub(crate) mod paths;
pub(crate) mod presence;
pub(crate) mod recovery;
pub(crate) mod store;

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::kernel::clock::now;
use crate::kernel::host_name;
use crate::truth::{RunId, Truth};

/// How long news may need to reach every node, including the time to notice that a node is cut off.
const GRACE: Duration = Duration::from_secs(30);

/// The first breach of each rule. A run goes on after a breach, so that one fault does not hide another.
static BROKEN: Mutex<BTreeMap<Rule, String>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    CompleteValues,
    CompletePresence,
    CompleteProviders,
    CompleteReport,
    PresenceOrder,
    PresenceLeaves,
    Confirmed,
    Accounted,
    Order,
    ClientOrder,
    OwnSubscriptions,
    TimeToLive,
    Executed,
    OnceEach,
    Stored,
    OneStore,
    Revoked,
    Undisturbed,
    BestPath,
    Rejoins,
    ValuesRecover,
    PresenceRecovers,
    StoreRecovers,
    Quiet,
    Alive,
    CrashKnown,
    /// No task panics, and every program starts.
    Runs,
}

/// Records a breach.
pub(crate) fn broken(rule: Rule, story: impl FnOnce() -> String) {
    BROKEN.lock().entry(rule).or_insert_with(|| {
        let breach = format!("at {:.1} s, {}", now().as_secs_f64(), story());
        crate::log::note(format_args!("the rule {rule:?} is broken {breach}"));
        breach
    });
}

pub(crate) fn breaches() -> BTreeMap<Rule, String> {
    BROKEN.lock().clone()
}

/// Records something that may only happen after a fault.
pub(crate) fn disturbance(truth: &Truth, run: RunId, what: impl FnOnce() -> String) {
    if truth.is_undisturbed() {
        broken(Rule::Undisturbed, || format!("without a fault, {} got {}", name(truth, run), what()));
    }
}

/// A device that is revoked gets nothing from a node that knows of that.
pub(crate) fn check_revoked(truth: &Truth, receiver: RunId, sender: RunId, sent: Duration) {
    let known = truth.runs[sender].knows_revoked.get(&truth.runs[receiver].host);

    if receiver != sender && known.is_some_and(|known| *known < sent) {
        let (receiver, sender) = (name(truth, receiver), name(truth, sender));
        broken(Rule::Revoked, || format!("{receiver} is revoked, but got data from {sender}, which knew of that"));
    }
}

fn name(truth: &Truth, run: RunId) -> String {
    host_name(truth.runs[run].host)
}
