//! What operators see of the links.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use sinew_observe::{Counter, Readings};
use sinew_topic::OBJECT_PREFIX;
use sinew_uplink::message::Page;
use sinew_uplink::{PageSize, State};
use sinew_wire::PeerId;

/// After this long without a chunk, an upload is taken for abandoned.
const UPLOAD_PAUSE: Duration = Duration::from_secs(60);

/// One link: this realm's uplink, or a leaf of this node.
#[derive(Debug, Clone)]
pub(crate) struct LinkStatus {
    /// Whether the other end is the hub.
    pub(crate) is_uplink: bool,
    /// The hub's realm, or the leaf's login.
    pub(crate) name: String,
    /// The leaf's key.
    pub(crate) key: PeerId,
    /// What this node is doing about it.
    pub(crate) state: State,
    /// When it entered that state.
    pub(crate) since: Instant,
    /// When it last ceased to be up.
    pub(crate) left: Option<Instant>,
    /// In a hub: when the last frame came. A link counts as up for a while after that.
    pub(crate) heard: Option<Instant>,
    /// The other end's last address.
    pub(crate) remote: String,
    /// The time that an answer takes.
    pub(crate) round_trip: Option<Duration>,
    /// The live messages that wait.
    pub(crate) backlog: u64,
    /// Their bytes.
    pub(crate) backlog_bytes: u64,
    /// The live messages that this session has sent.
    pub(crate) sent: u64,
    /// Those that it has received.
    pub(crate) received: u64,
    /// Those that either end has dropped, as far as this one knows.
    pub(crate) missed: u64,
    /// The last thing that went wrong.
    pub(crate) problem: Option<String>,
    /// Describes the retained values that this end has lost, and the other one keeps.
    pub(crate) lost_here: Option<String>,
    /// The same for the other end.
    pub(crate) lost_there: Option<String>,
    /// By the name of the leaf's stream.
    pub(crate) copies: BTreeMap<String, CopyStatus>,
    /// The copies that this session has started again, and not found complete since. They are not started a third time.
    pub(crate) refilled: BTreeSet<String>,
}

/// The copy of one stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyStatus {
    /// Whether it goes up.
    pub(crate) is_to_hub: bool,
    /// The sequence numbers that are known to wait.
    pub(crate) backlog: u64,
    /// In a hub: the part of the backlog that has arrived, and is not stored yet.
    pub(crate) offered: u64,
    /// The messages that retention removed before they were copied.
    pub(crate) missed: u64,
    /// In a hub, for a copy that goes down.
    pub(crate) page_size: PageSize,
    /// Why it does not advance.
    pub(crate) problem: Option<String>,
    /// In a leaf, for a copy that goes down: it has all that the hub had when it last answered.
    is_at_end: bool,
    /// When a chunk came that no object's description has followed. The hub may have the whole object by now.
    last_chunk: Option<Instant>,
}

impl CopyStatus {
    /// Call it before a page of the hub is stored. A later message of another copy may be stored first.
    pub(crate) fn note_arrived(&mut self, page: &Page) {
        self.is_at_end &= page.behind == 0;
        if page.runs.iter().any(|run| is_chunk(&run.topic)) {
            self.last_chunk = Some(Instant::now());
        }
    }

    pub(crate) fn note_stored(&mut self, page: &Page, is_at_end: bool) {
        self.is_at_end = is_at_end;
        if page.runs.last().is_some_and(|run| !is_chunk(&run.topic)) {
            self.last_chunk = None;
        }
    }

    /// In a leaf: whether more is to come from the hub than the page that may be on its way.
    pub(crate) fn is_behind(&self) -> bool {
        !self.is_to_hub && (!self.is_at_end || self.last_chunk.is_some_and(|at| at.elapsed() < UPLOAD_PAUSE))
    }
}

fn is_chunk(topic: &str) -> bool {
    topic.strip_prefix(OBJECT_PREFIX).is_some_and(|rest| rest.split('.').nth(1) == Some("C"))
}

impl LinkStatus {
    pub(crate) fn new(is_uplink: bool, name: String, key: PeerId) -> Self {
        let (remote, round_trip, backlog, backlog_bytes, sent, received, missed, problem, copies) = Default::default();
        let (state, since) = (State::Standby, Instant::now());
        Self {
            is_uplink,
            name,
            key,
            state,
            since,
            left: None,
            heard: None,
            lost_here: None,
            lost_there: None,
            remote,
            round_trip,
            backlog,
            backlog_bytes,
            sent,
            received,
            missed,
            problem,
            copies,
            refilled: BTreeSet::new(),
        }
    }

    pub(crate) fn enter(&mut self, state: State) {
        if self.state == State::Up {
            self.left = Some(Instant::now());
        }
        if std::mem::replace(&mut self.state, state) != state {
            self.since = Instant::now();
        }
    }

    /// The warning about lost retained values. It outlasts other problems.
    pub(crate) fn lost_retained(&self) -> Option<String> {
        let lost = self.lost_here.as_ref().or(self.lost_there.as_ref()).filter(|_| self.state != State::Standby)?;
        Some(match self.lost_here.is_some() == self.is_uplink {
            true => format!("the leaf has lost {lost}, which the hub keeps: set or clear them again"),
            false => format!("the hub has lost {lost}, which the leaf keeps: set or clear them again"),
        })
    }

    /// Notes what one end has lost, and logs the first such news.
    pub(crate) fn note_lost(&mut self, is_here: bool, lost: Option<&str>) {
        let known = if is_here { &mut self.lost_here } else { &mut self.lost_there };
        let before = std::mem::replace(known, lost.map(printable));
        if let Some(warning) = self.lost_retained().filter(|_| before.is_none() && lost.is_some()) {
            tracing::warn!(link = self.name, "{warning}");
        }
    }

    /// Logs a problem, unless it is the one before.
    pub(crate) fn complain(&mut self, problem: impl ToString) {
        let problem = printable(&problem.to_string());
        if self.problem.as_ref() != Some(&problem) {
            tracing::warn!(link = self.name, "{}: {problem}", if self.is_uplink { "uplink" } else { "leaf" });
            self.problem = Some(problem);
        }
    }
}

/// Text of the other realm reaches terminals and logs.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(400).collect()
}

/// The totals of all links of a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counters {
    pub(crate) sent: Counter,
    pub(crate) received: Counter,
    pub(crate) dropped: Counter,
    pub(crate) circling: Counter,
    pub(crate) sent_bytes: Counter,
    pub(crate) received_bytes: Counter,
    pub(crate) sessions: Counter,
    pub(crate) resumed: Counter,
    pub(crate) refused: Counter,
    pub(crate) moved: Counter,
    pub(crate) untracked: Counter,
}

impl Counters {
    pub(crate) fn export(&self, readings: &Readings) {
        let all = self.clone();
        readings.counters("uplink_events", "What has happened on the links to the hub and to leaves", move || {
            let Self {
                sent,
                received,
                dropped,
                circling,
                sent_bytes,
                received_bytes,
                sessions,
                resumed,
                refused,
                moved,
                untracked,
            } = &all;
            let messages = [
                ("sent", sent),
                ("received", received),
                ("dropped", dropped),
                ("circling", circling),
                ("untracked", untracked),
            ];
            let bytes = [("sent_bytes", sent_bytes), ("received_bytes", received_bytes)];
            let links = [("sessions", sessions), ("resumed", resumed), ("refused", refused), ("moved", moved)];
            messages.into_iter().chain(bytes).chain(links).map(|(name, count)| (name, count.get())).collect()
        });
    }
}
