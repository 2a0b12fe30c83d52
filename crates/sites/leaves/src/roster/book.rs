//! What a node remembers of the links, and how two nodes' records combine. It is a stored format, as JSON.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_uplink::State;

use crate::status::LinkStatus;

/// Beyond this many leaves, those that were seen longest ago are forgotten.
const MAX_LEAVES: usize = 50_000;

/// The copies that are remembered of one leaf, the worst first.
const MAX_COPIES: usize = 16;

/// The streams of one link whose last loss is remembered.
const MAX_LOSSES: usize = 512;

/// A loss raises alarms for this long.
const ALARM_MS: u64 = 3_600_000;

/// A record from further in the future comes from a wrong clock, and must not hide later ones.
const MAX_SKEW_MS: u64 = 60_000;

/// One link, as the admin server shows it. The command reads each count as `Option<u64>`, because a node may lack it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "Count: Default + Deserialize<'de>"))]
#[allow(missing_docs)]
pub struct LinkRow<Count = u64> {
    pub to: String,
    pub name: String,
    pub key: String,
    /// The node of this realm that has the link, or had it last.
    pub node: String,
    pub state: String,
    pub state_seconds: Count,
    /// When it last gave a sign of life, in milliseconds since 1970.
    pub last_seen_ms: Option<u64>,
    pub last_seen_seconds: Option<u64>,
    pub remote: String,
    pub rtt_us: Option<u64>,
    pub backlog: Count,
    pub backlog_bytes: Count,
    pub sent: Count,
    pub received: Count,
    pub missed: Count,
    pub problem: Option<String>,
    /// Whether one end has lost retained values that the other keeps.
    pub has_lost_retained: bool,
    pub copies: Vec<CopyRow<Count>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "Count: Default + Deserialize<'de>"))]
#[allow(missing_docs)]
pub struct CopyRow<Count = u64> {
    pub stream: String,
    pub direction: String,
    pub backlog: Count,
    pub missed: Count,
    /// Whether `missed` has grown in the last hour.
    pub is_lossy: bool,
    /// In a leaf: whether it has yet to catch up with the hub.
    pub is_behind: bool,
    pub problem: Option<String>,
}

impl LinkRow {
    pub(crate) fn new(link: LinkStatus, node: &str, now_ms: u64) -> Self {
        let unseen = match link.heard {
            None if link.state == State::Up => Some(Duration::ZERO),
            heard => heard.or(link.left).map(|at| at.elapsed()),
        };
        let lost = link.lost_retained();
        let copies = link.copies.into_iter().map(|(stream, copy)| CopyRow {
            stream,
            direction: if copy.is_to_hub { "to-hub" } else { "from-hub" }.to_owned(),
            backlog: copy.backlog,
            missed: copy.missed,
            is_lossy: false,
            is_behind: link.is_uplink && copy.is_behind(),
            problem: copy.problem,
        });

        Self {
            to: if link.is_uplink { "hub" } else { "leaf" }.to_owned(),
            name: link.name,
            key: link.key.to_string(),
            node: node.to_owned(),
            state: link.state.as_str().to_owned(),
            state_seconds: link.since.elapsed().as_secs(),
            last_seen_ms: unseen.map(|time| now_ms.saturating_sub(time.as_millis() as u64)),
            last_seen_seconds: unseen.map(|time| time.as_secs()),
            remote: link.remote,
            rtt_us: link.round_trip.map(|time| time.as_micros() as u64),
            backlog: link.backlog,
            backlog_bytes: link.backlog_bytes,
            sent: link.sent,
            received: link.received,
            missed: link.missed,
            has_lost_retained: lost.is_some(),
            problem: link.problem.into_iter().chain(lost).reduce(|a, b| format!("{a}; {b}")),
            copies: copies.collect(),
        }
    }

    pub(crate) fn is_uplink(&self) -> bool {
        self.to == "hub"
    }

    pub(crate) fn is(&self, state: State) -> bool {
        self.state == state.as_str()
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Loss {
    missed: u64,
    noticed_ms: u64,
}

/// The last loss of each stream of a link.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Losses(BTreeMap<String, Loss>);

impl Losses {
    /// Returns whether one is new.
    fn note(&mut self, copies: &[CopyRow], now_ms: u64) -> bool {
        let mut is_news = false;
        for copy in copies.iter().filter(|copy| copy.missed > 0) {
            if self.0.get(&copy.stream).is_none_or(|loss| loss.missed != copy.missed) {
                self.0.insert(copy.stream.clone(), Loss { missed: copy.missed, noticed_ms: now_ms });
                is_news = true;
            }
        }
        if self.0.len() > MAX_LOSSES {
            self.0.retain(|stream, _| copies.iter().any(|copy| copy.stream == *stream));
        }
        is_news
    }

    fn mark(&self, copies: &mut [CopyRow], now_ms: u64) {
        let is_recent = |loss: &Loss| loss.noticed_ms.abs_diff(now_ms) < ALARM_MS;
        for copy in copies {
            copy.is_lossy = copy.missed > 0 && self.0.get(&copy.stream).is_some_and(is_recent);
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Record {
    link: LinkRow,
    losses: Losses,
}

impl Record {
    fn as_offline(&self, now_ms: u64) -> LinkRow {
        let seconds = self.link.last_seen_ms.map(|seen| now_ms.saturating_sub(seen) / 1_000);
        let mut row = LinkRow {
            state: State::Offline.as_str().to_owned(),
            state_seconds: seconds.unwrap_or(0),
            last_seen_seconds: seconds,
            rtt_us: None,
            backlog: 0,
            backlog_bytes: 0,
            ..self.link.clone()
        };
        self.losses.mark(&mut row.copies, now_ms);
        row
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Book {
    uplink_losses: Losses,
    /// By name, because a login outlasts its keys.
    pub(super) leaves: BTreeMap<String, Record>,
    /// Whether more than times and backlogs have changed since it was saved.
    #[serde(skip)]
    pub(super) has_news: bool,
}

impl Book {
    /// Remembers a link of this node, and marks its lossy copies.
    pub(super) fn note(&mut self, row: &mut LinkRow, now_ms: u64) {
        if row.is_uplink() {
            self.has_news |= self.uplink_losses.note(&row.copies, now_ms);
            return self.uplink_losses.mark(&mut row.copies, now_ms);
        }

        let record = self.leaves.entry(row.name.clone()).or_default();
        // The session of a replaced device lingers beside that of its successor.
        if record.link.key != row.key && !row.is(State::Up) && record.link.last_seen_ms > row.last_seen_ms {
            return;
        }
        self.has_news |= record.losses.note(&row.copies, now_ms) || record.link.state != row.state;
        record.losses.mark(&mut row.copies, now_ms);

        let earlier = std::mem::replace(&mut record.link, row.clone());
        let copies = &mut record.link.copies;
        if copies.is_empty() {
            // The contact may have been too short for them to start.
            *copies = earlier.copies;
        } else if copies.len() > MAX_COPIES {
            copies.sort_by_key(|copy| Reverse((copy.is_lossy, copy.problem.is_some(), copy.missed, copy.backlog)));
            copies.truncate(MAX_COPIES);
        }
    }

    /// Takes the records of another node that are later than this one's.
    pub(super) fn merge(&mut self, others: BTreeMap<String, Record>, now_ms: u64) {
        let seen = |record: &Record| record.link.last_seen_ms.filter(|seen| *seen <= now_ms + MAX_SKEW_MS);
        for (name, other) in others {
            let known = self.leaves.get(&name);
            if known.is_none_or(|known| seen(known) < seen(&other)) {
                self.has_news |= known.is_none_or(|known| known.link.state != other.link.state);
                self.leaves.insert(name, other);
            }
        }
    }

    /// Whether some leaf was last connected to this node.
    pub(super) fn has_leaves_of(&self, node: &str) -> bool {
        self.leaves.values().any(|record| record.link.node == node)
    }

    /// Forgets the leaves that are revoked or beyond the limit.
    pub(super) fn tidy(&mut self, is_revoked: impl Fn(&LinkRow) -> bool) {
        let before = self.leaves.len();
        self.leaves.retain(|_, record| !is_revoked(&record.link));

        if self.leaves.len() > MAX_LEAVES {
            let mut seen: Vec<_> = self.leaves.values().map(|record| Reverse(record.link.last_seen_ms)).collect();
            let Reverse(too_old) = *seen.select_nth_unstable(MAX_LEAVES).1;
            self.leaves.retain(|_, record| record.link.last_seen_ms > too_old);
        }
        self.has_news |= self.leaves.len() != before;
    }

    /// The leaves that have none of these sessions. With `only_lossy`, just those with a loss that was noticed.
    pub(super) fn absent(&self, sessions: &[LinkRow], only_lossy: bool, now_ms: u64) -> Vec<LinkRow> {
        let present = sessions.iter().filter(|row| !row.is_uplink()).map(|row| &row.name);
        let present: std::collections::HashSet<_> = present.collect();

        let absent = self.leaves.values().filter(|record| !present.contains(&record.link.name));
        let wanted = absent.filter(|record| !(only_lossy && record.losses.0.is_empty()));
        wanted.map(|record| record.as_offline(now_ms)).collect()
    }
}
