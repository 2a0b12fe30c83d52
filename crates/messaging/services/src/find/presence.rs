//! A view of the instances whose names have a prefix.
//!
//! The view reads the same tables as lookups and calls, so this node asks another node once for all of its clients.
//! It remembers only a digest of each instance that it has reported.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use sinew_access::{Permit, Verb};
use sinew_connection::{clock, sleep_until};
use sinew_core::Progress;
use sinew_membership::knowledge::Knowledge;
use sinew_wire::PeerId;
use sinew_wire::view::ViewEvent;
use tokio::sync::watch;

use crate::find::fetch::RETRY_PAUSE;
use crate::find::roster::{Listed, Roster};
use crate::find::shown::{AWAY_INTERVAL, Fate, Shown};
use crate::find::state::DiscoveryState;
use crate::find::watch::check_prefix;
use crate::find::watchers::Watcher;

/// The most instances in one view, and in all views of the node. A view that needs more is incomplete.
const MAX_SHOWN: usize = 65_536;
const MAX_SHOWN_ON_NODE: usize = 2_000_000;

/// One call of [`PresenceView::take`] stops after this many names or events.
const BATCH: usize = 256;

/// The first list pauses while this many of its names wait for other nodes.
const MAX_LOADING: usize = 256;

/// How often an incomplete view checks whether the reason has expired.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// How often a view reads the names of nodes that do not gossip every change.
const REREAD_INTERVAL: Duration = Duration::from_secs(2);

/// Why a name has to be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// A node has not listed it, and the view is catching up.
    Loading,
    /// It has just changed. That does not make the view incomplete, or a busy view would never be complete.
    Refreshing,
    /// A node does not answer.
    Overdue,
}

/// Reports the instances under a prefix that the client may call: first the existing ones, then the changes.
#[derive(Debug)]
pub struct PresenceView {
    shared: Arc<DiscoveryState>,
    watcher: Arc<Watcher>,
    number: u64,
    permit: Permit,
    /// The generation of the permit that `shown` was last checked against.
    generation: u64,
    by_name: bool,
    opened: Instant,
    unseen: watch::Receiver<Knowledge>,
    /// The [`Knowledge::arrivals`] when the names were last read.
    arrivals: u64,
    /// `Some` during the first list, with the last name read so far.
    listing: Option<Option<Arc<str>>>,
    /// Set while the names of the first list, or those of a node that has come, may still be unread.
    is_catching_up: bool,
    shown: HashMap<Arc<str>, Vec<Shown>>,
    /// The number of instances in `shown`.
    len: usize,
    waits: HashMap<Arc<str>, Wait>,
    retry_at: Option<Instant>,
    /// The names with listings that expire.
    expiring: HashSet<Arc<str>>,
    reread_at: Option<Instant>,
    /// The names with an instance that has lost its connection, and may return.
    away: HashSet<Arc<str>>,
    check_away_at: Option<Instant>,
    /// The names of which a node has listed only some instances.
    cut_names: HashSet<Arc<str>>,
    /// Whether the view has left out an instance because of its bounds.
    is_cut: bool,
    progress: Progress,
}

impl PresenceView {
    pub(crate) fn new(shared: Arc<DiscoveryState>, permit: Permit, watch: (u64, Arc<Watcher>), by_name: bool) -> Self {
        let (number, watcher) = watch;
        Self {
            unseen: shared.watch_knowledge(),
            arrivals: 0,
            generation: permit.generation(),
            shared,
            watcher,
            number,
            permit,
            by_name,
            opened: clock::now(),
            listing: Some(None),
            is_catching_up: true,
            shown: HashMap::new(),
            len: 0,
            waits: HashMap::new(),
            retry_at: None,
            expiring: HashSet::new(),
            reread_at: None,
            away: HashSet::new(),
            check_away_at: None,
            cut_names: HashSet::new(),
            is_cut: false,
            progress: Progress::Listing,
        }
    }

    /// Waits until [`Self::take`] may have something new. Cancel safe.
    pub async fn changed(&mut self) {
        if self.watcher.has_work() || (self.listing.is_some() && self.may_load()) {
            return;
        }

        let review_at = (self.progress != Progress::Complete).then(|| clock::now() + REVIEW_INTERVAL);
        let due = [self.retry_at, self.reread_at, self.check_away_at, review_at].into_iter().flatten().min();
        tokio::select! {
            () = self.watcher.wake.notified() => {}
            Ok(()) = self.unseen.changed() => {}
            () = sleep_until(due) => {}
        }
    }

    /// The next events, and the progress of the view once they are applied. `None` if the view has missed changes or
    /// is denied, and must be opened again. Call it also after a change of the permit, and in a tokio runtime.
    pub fn take(&mut self) -> Option<(Vec<ViewEvent>, Progress)> {
        let now = clock::now();
        let mut events = Vec::new();

        let generation = self.permit.generation();
        if std::mem::replace(&mut self.generation, generation) != generation {
            check_prefix(&self.permit, &self.watcher.prefix).ok()?;
            self.apply_permit(&mut events);
        }

        // Read before the names, because a node's names are added before it stops arriving.
        let knowledge = self.unseen.borrow_and_update();
        let is_arriving = !knowledge.arriving(now).is_empty();
        let has_new_member = std::mem::replace(&mut self.arrivals, knowledge.arrivals()) != self.arrivals;
        drop(knowledge);
        self.is_catching_up |= is_arriving || has_new_member;

        for name in self.names_due(now) {
            self.read(&name, &mut events);
        }

        for _ in 0..BATCH {
            let Some(name) = self.watcher.pop() else { break };
            self.read(&name, &mut events);
            if events.len() >= BATCH {
                break;
            }
        }
        self.continue_list(&mut events);

        let pending = self.watcher.pending.lock();
        if pending.overflow {
            return None;
        }
        self.is_catching_up &= is_arriving || self.listing.is_some() || !pending.order.is_empty();
        drop(pending);

        self.retry_at = (!self.waits.is_empty()).then(|| self.retry_at.unwrap_or(now + RETRY_PAUSE));
        self.reread_at = (!self.expiring.is_empty()).then(|| self.reread_at.unwrap_or(now + REREAD_INTERVAL));
        self.check_away_at = (!self.away.is_empty()).then(|| self.check_away_at.unwrap_or(now + AWAY_INTERVAL));
        self.progress = self.judge(now);
        Some((events, self.progress))
    }

    /// Removes the names that the client may no longer see, and goes through the list again for those that it now may.
    fn apply_permit(&mut self, events: &mut Vec<ViewEvent>) {
        let is_visible = |name: &str| self.permit.may(Verb::Call, name);
        self.waits.retain(|name, _| is_visible(name));
        self.expiring.retain(|name| is_visible(name));
        self.away.retain(|name| is_visible(name));
        self.cut_names.retain(|name| is_visible(name));

        let hidden: Vec<_> = self.shown.extract_if(|name, _| !is_visible(name)).collect();
        for (name, instances) in hidden {
            self.shrink(instances.len());
            events.extend(instances.iter().map(|shown| shown.left(&name, false)));
        }

        self.listing = Some(None);
    }

    /// The names for which no change will come: those whose question has failed, those whose listing expires, and those
    /// with an instance that is no longer awaited.
    fn names_due(&mut self, now: Instant) -> Vec<Arc<str>> {
        let mut names = Vec::new();
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            names.extend(self.waits.keys().cloned());
        }
        if self.reread_at.take_if(|at| *at <= now).is_some() {
            names.extend(self.expiring.iter().cloned());
        }
        if self.check_away_at.take_if(|at| *at <= now).is_some() {
            let state = self.shared.state.lock();
            let is_due = |name: &&Arc<str>| {
                self.shown.get(*name).into_iter().flatten().any(|shown| shown.is_due(&state.successions, now))
            };
            names.extend(self.away.iter().filter(is_due).cloned());
        }
        names
    }

    fn may_load(&self) -> bool {
        self.waits.values().filter(|wait| **wait == Wait::Loading).count() < MAX_LOADING
    }

    fn continue_list(&mut self, events: &mut Vec<ViewEvent>) {
        let may_continue = self.listing.is_some() && events.len() < BATCH && self.may_load();
        let Some(after) = self.listing.take_if(|_| may_continue) else { return };

        let rows = self.shared.state.lock().directory.list_prefix(&self.watcher.prefix, after.as_deref(), BATCH);
        for (read, (name, _)) in rows.iter().enumerate() {
            self.read(name, events);
            if read + 1 == BATCH || events.len() >= BATCH {
                self.listing = Some(Some(Arc::clone(name)));
                return;
            }
        }
    }

    fn judge(&self, now: Instant) -> Progress {
        let has = |wait| self.waits.values().any(|other| *other == wait);
        if self.listing.is_some() {
            return Progress::Listing;
        }
        if self.unseen.borrow().was_paused(now) {
            return Progress::Incomplete;
        }
        if self.is_catching_up || has(Wait::Loading) {
            return Progress::Waiting;
        }

        let is_directory_whole = self.shared.state.lock().coverage.is_whole();
        let is_visible = |name: &str| name.starts_with(&*self.watcher.prefix) && self.permit.may(Verb::Call, name);
        let unseen = self.unseen.borrow();
        if unseen.is_joining() || unseen.arrivals() != self.arrivals {
            Progress::Waiting
        } else if !is_directory_whole
            || self.is_cut
            || !self.cut_names.is_empty()
            || has(Wait::Overdue)
            || unseen.may_lack(is_visible, now)
        {
            Progress::Incomplete
        } else {
            Progress::Complete
        }
    }

    /// Reports how the instances of a name differ from those that are shown.
    fn read(&mut self, name: &Arc<str>, events: &mut Vec<ViewEvent>) {
        if !self.permit.may(Verb::Call, name) {
            return;
        }

        let roster = self.shared.roster(name, self.opened);
        self.note_gaps(name, &roster);

        let mut before: HashMap<_, _> = HashMap::new();
        for shown in self.shown.remove(name).unwrap_or_default() {
            before.insert(self.key(shown.provider, shown.instance), shown);
        }

        let now = clock::now();
        let all = self.shared.current(&roster);
        let mut after = Vec::new();
        let mut seen = HashSet::new();
        for listed in &all {
            let key = self.key(listed.provider, listed.instance);
            if !seen.insert(key) {
                continue;
            }

            let old = before.remove(&key);
            if old.is_none() && !self.grow() {
                continue;
            }

            let kept = old.and_then(|old| self.keep_in_front(old, &all, &roster, now));
            after.push(kept.unwrap_or_else(|| show(name, listed, old, now, events)));
        }

        for old in before.into_values() {
            match self.fate(&old, &roster, now) {
                Fate::Unknown => after.push(old),
                Fate::Away(until) => {
                    events.extend((!old.has_left).then(|| old.left(name, true)));
                    after.push(old.away(until, true));
                }
                Fate::Overdue if old.has_left => self.shrink(1),
                Fate::Overdue | Fate::Withdrawn => {
                    events.push(old.left(name, false));
                    self.shrink(1);
                }
            }
        }

        if after.iter().any(|shown| shown.away_until.is_some()) {
            self.away.insert(Arc::clone(name));
        } else {
            self.away.remove(name);
        }
        if !after.is_empty() {
            self.shown.insert(Arc::clone(name), after);
        }
    }

    /// In a view by name, the newest instance keeps its place while its client reconnects. `all` has the newest first.
    fn keep_in_front(&self, old: Shown, all: &[Listed<'_>], roster: &Roster, now: Instant) -> Option<Shown> {
        let is_in_front = self.by_name && old.is_newer_than(all.first()?, now);
        if !is_in_front || all.iter().any(|listed| old.is_client_of(listed)) {
            return None;
        }

        match self.fate(&old, roster, now) {
            Fate::Unknown => Some(old),
            Fate::Away(until) => Some(old.away(until, old.has_left)),
            Fate::Overdue | Fate::Withdrawn => None,
        }
    }

    fn fate(&self, shown: &Shown, roster: &Roster, now: Instant) -> Fate {
        let succession = shown.succession(&self.shared.state.lock().successions);
        shown.fate(roster, succession, &self.unseen.borrow(), now)
    }

    /// What tells the entries of one name apart.
    fn key(&self, provider: PeerId, instance: u64) -> Option<(PeerId, u64)> {
        (!self.by_name).then_some((provider, instance))
    }

    fn note_gaps(&mut self, name: &Arc<str>, roster: &Roster) {
        let was_loading = self.waits.remove(name) == Some(Wait::Loading);
        let wait = if roster.is_overdue {
            Some(Wait::Overdue)
        } else if !roster.silent.is_empty() && (was_loading || self.is_catching_up) {
            Some(Wait::Loading)
        } else {
            (!roster.asked.is_empty()).then_some(Wait::Refreshing)
        };
        self.waits.extend(wait.map(|wait| (Arc::clone(name), wait)));

        for (names, is_member) in [(&mut self.expiring, roster.expires), (&mut self.cut_names, roster.is_cut)] {
            if is_member {
                names.insert(Arc::clone(name));
            } else {
                names.remove(name);
            }
        }
    }

    /// Makes room for one more instance.
    fn grow(&mut self) -> bool {
        let add = |shown| (shown < MAX_SHOWN_ON_NODE).then_some(shown + 1);
        let has_room =
            self.len < MAX_SHOWN && self.shared.shown.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();

        self.len += usize::from(has_room);
        self.is_cut |= !has_room;
        has_room
    }

    fn shrink(&mut self, instances: usize) {
        self.len -= instances;
        self.shared.shown.fetch_sub(instances, Ordering::Relaxed);
    }
}

impl Drop for PresenceView {
    fn drop(&mut self) {
        self.shrink(self.len);
        self.shared.state.lock().watchers.remove(self.number);
    }
}

/// Tells the client of a listed instance, unless the client has it in this state.
fn show(name: &str, listed: &Listed<'_>, old: Option<Shown>, now: Instant, events: &mut Vec<ViewEvent>) -> Shown {
    let Listed { provider, instance, metadata, login, version, .. } = *listed;

    // The version counts too, because the client may have ignored the previous one as outdated.
    let digest = digest((provider, instance, metadata, login, version.number));
    if old.is_none_or(|old| old.digest != digest || old.has_left) {
        events.extend(
            (version.number > 0).then_some(ViewEvent::Version { lease: version.lease, version: version.number }),
        );
        events.push(ViewEvent::Instance(listed.presence(name)));
    }
    Shown::new(listed, digest, old, now)
}

fn digest(state: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}
