//! Live messages arrive in order and in time, or their loss is reported.

use std::time::Duration;

use sinew_client::{Event, Report};

use super::complete::{is_expected, is_judged};
use super::{GRACE, Rule, broken, name};
use crate::kernel::clock::now;
use crate::kernel::host_name;
use crate::network::HostId;
use crate::truth::{Feed, RunId, Truth};

pub(crate) const TIME_TO_LIVE: Duration = Duration::from_millis(500);

/// The clocks of two nodes are compared by a few samples, which may have waited in a link's queue themselves.
const PRECISION: Duration = Duration::from_secs(1);

pub(crate) fn check_order(truth: &Truth, id: RunId, feed: &Feed, publisher: RunId, number: usize) {
    if let Some(last) = feed.received.get(&publisher).and_then(|numbers| numbers.last()).filter(|last| **last >= number)
    {
        let (host, publisher) = (name(truth, id), name(truth, publisher));
        broken(Rule::Order, || format!("{host} got message {number} of {publisher} after message {last}"));
    }
}

pub(crate) fn check_age(truth: &Truth, id: RunId, sent: Duration) {
    let age = now() - sent;
    if age > TIME_TO_LIVE + truth.plan.longest_path() + PRECISION {
        let host = name(truth, id);
        broken(Rule::TimeToLive, || {
            format!("{host} got a command {age:.1?} old, with a time to live of {TIME_TO_LIVE:?}")
        });
    }
}

/// The fault of one node causes no gap notice between other nodes.
pub(crate) fn check_notice(truth: &Truth, id: RunId, source: HostId, notice: &Event) {
    if truth.are_undisturbed([truth.runs[id].host, source]) {
        let (host, source) = (name(truth, id), host_name(source));
        broken(Rule::Undisturbed, || format!("{host} got {notice:?} for {source}, and neither has had a fault"));
    }
}

/// A complete report counts all subscribers, also in the node's first moments. After a fault, it counts those whose
/// nodes a lookup would wait for.
pub(crate) fn check_report(truth: &Truth, id: RunId, sent: Duration, report: &Report) {
    let host = truth.runs[id].host;
    let counts = |other: RunId, feed: &Feed| {
        let known_from = feed.since + GRACE;
        feed.source == host
            && known_from <= sent
            && (truth.troubled.is_empty() || is_expected(truth, id, other, known_from))
    };
    let subscribers =
        truth.members().filter(|(other, run)| run.feeds.iter().any(|feed| counts(*other, feed))).count() as u64;

    if is_judged(truth, id) && report.is_complete() && report.matched < subscribers {
        let (host, matched) = (name(truth, id), report.matched);
        broken(Rule::CompleteReport, || {
            format!("a complete report of {host} has {matched} of {subscribers} subscribers")
        });
    }
}

/// Call it at the end, when no message is on its way.
pub(crate) fn check_accounts(truth: &Truth) {
    for (id, run) in truth.members() {
        for feed in &run.feeds {
            check_feed(truth, id, feed);
        }
    }

    if let Some(acked) = truth.acked.iter().find(|acked| acked.delivered > acked.readers) {
        let (delivered, readers) = (acked.delivered, acked.readers);
        broken(Rule::Confirmed, || {
            format!("a report counts {delivered} confirmations, but {readers} have read the message")
        });
    }
}

/// Received plus reported equals sent. A gap notice covers all messages before it, and the losses of a publisher whose
/// program has ended may go unreported.
fn check_feed(truth: &Truth, id: RunId, feed: &Feed) {
    // A subscription may miss messages until the publisher's node knows it, which the first message proves.
    let first_messages = feed.received.iter().map(|(publisher, numbers)| truth.runs[*publisher].sent[numbers[0]]);
    let known = first_messages.fold(feed.since + GRACE, Duration::min);

    let covered = feed.last_gap_notice.unwrap_or_default().max(known);
    let mut missing = 0;
    let mut owed = Vec::new();

    for (publisher, run) in truth.runs.iter().enumerate().filter(|(_, run)| run.host == feed.source) {
        let received = feed.received.get(&publisher).map_or(&[][..], Vec::as_slice);
        let lost = run.sent.iter().enumerate().filter(|(number, _)| received.binary_search(number).is_err());

        for (_, sent) in lost {
            missing += 1;
            owed.extend(Some(*sent).filter(|sent| *sent > covered && truth.is_member(publisher)));
        }
    }

    let (host, source, lagged) = (name(truth, id), host_name(feed.source), feed.lagged);
    if owed.len() as u64 > lagged {
        let (count, first, last) = (owed.len(), owed[0], owed[owed.len() - 1]);
        broken(Rule::Accounted, || {
            format!(
                "{host} has missed {count} messages of {source} from {first:.1?} to {last:.1?}, but was told of {lagged}"
            )
        });
    } else if lagged > missing {
        broken(Rule::Accounted, || {
            format!("{host} has missed {missing} messages of {source}, but was told of {lagged}")
        });
    }
}
