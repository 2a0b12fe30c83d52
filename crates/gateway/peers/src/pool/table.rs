use std::fmt;
use std::hash::Hash;
use std::time::Instant;

use lru::LruCache;

use super::{Closed, Counters, PoolConfig};

/// Identifies a link. Never reused, so an event of an old link can't be mistaken for one of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LinkId(u64);

/// What is known of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// A dial is under way.
    Dialling,
    /// There is a link, with traffic in flight.
    Busy,
    /// There is a link, with nothing in flight.
    Idle,
}

/// Answer to [`Table::dial`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dial<K> {
    /// Dial now.
    Go {
        /// A link that was removed to make room. The caller closes it.
        evicted: Option<(K, LinkId)>,
    },
    /// A dial is under way already, or there is a link: nothing to do.
    Known(State),
}

/// Answer to [`Table::up`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admitted<K> {
    /// The number of the new link.
    pub link: LinkId,
    /// The peer's former link: close it.
    pub replaced: Option<LinkId>,
    /// Another peer's link that had to make room: close it.
    pub evicted: Option<(K, LinkId)>,
}

/// All links are busy, so that none can make room for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the pool is full: all of its {max} links are busy")]
pub struct PoolFull {
    /// Most links.
    pub max: usize,
}

#[derive(Debug)]
struct Entry {
    phase: Phase,
    last: Instant,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Dialling,
    Up { link: LinkId, busy: bool },
}

/// Open links and running dials by peer, ordered by last use.
///
/// It has at most [`PoolConfig::max`] entries and one dial per peer, and never evicts a busy link.
pub struct Table<K: Hash + Eq> {
    config: PoolConfig,
    entries: LruCache<K, Entry>,
    next: u64,
    next_sweep: Option<Instant>,
    counters: Counters,
    links: usize,
}

impl<K: Hash + Eq + Clone> Table<K> {
    /// An empty table.
    pub fn new(config: PoolConfig) -> Self {
        // `make_room` enforces the bound, because the cache would evict busy links too.
        let entries = LruCache::unbounded();
        let config = PoolConfig { max: config.max.max(1), ..config };
        Self { config, entries, next: 0, next_sweep: None, counters: Counters::default(), links: 0 }
    }

    /// Decides whether to dial a peer that has work. [`Dial::Go`] must be followed by [`Table::up`],
    /// [`Table::dial_failed`] or [`Table::dial_dropped`].
    pub fn dial(&mut self, key: &K, now: Instant) -> Result<Dial<K>, PoolFull> {
        if let Some(state) = self.state(key) {
            return Ok(Dial::Known(state));
        }
        let evicted = self.make_room()?;
        self.entries.put(key.clone(), Entry { phase: Phase::Dialling, last: now });
        Ok(Dial::Go { evicted })
    }

    /// Removes and counts a failed dial. Returns whether one was running.
    pub fn dial_failed(&mut self, key: &K) -> bool {
        let dialling = self.dial_dropped(key);
        self.counters.failed += u64::from(dialling);
        dialling
    }

    /// Cancels a dial. Returns whether one was running.
    pub fn dial_dropped(&mut self, key: &K) -> bool {
        let dialling = self.state(key) == Some(State::Dialling);
        if dialling {
            self.entries.pop(key);
        }
        dialling
    }

    /// Adds a dialled or accepted link as the most recently used one. It replaces the peer's previous link.
    pub fn up(&mut self, key: &K, now: Instant) -> Result<Admitted<K>, PoolFull> {
        let (evicted, replaced) = match self.entries.pop(key).map(|entry| entry.phase) {
            Some(Phase::Up { link, .. }) => {
                self.closed(Closed::Replaced);
                (None, Some(link))
            }
            Some(Phase::Dialling) => (None, None),
            None => (self.make_room()?, None),
        };
        self.next += 1;
        let link = LinkId(self.next);
        self.entries.put(key.clone(), Entry { phase: Phase::Up { link, busy: false }, last: now });
        self.links += 1;
        self.counters.opened += 1;
        self.next_sweep.get_or_insert(now + self.config.sweep);
        Ok(Admitted { link, replaced, evicted })
    }

    /// Removes a link. Returns `false` if it is not the peer's current one.
    pub fn down(&mut self, key: &K, link: LinkId, reason: Closed) -> bool {
        let is_current = self.link(key) == Some(link);
        if is_current {
            self.entries.pop(key);
            self.closed(reason);
        }
        is_current
    }

    /// Marks a link as the most recently used one. Calls must come in order of time; [`Table::refresh`] sorts a batch.
    pub fn touch(&mut self, key: &K, at: Instant) {
        // Checked first, because `get_mut` would move a dial to the front.
        if self.link(key).is_some()
            && let Some(entry) = self.entries.get_mut(key)
        {
            entry.last = entry.last.max(at);
        }
    }

    /// Updates each link's last use and whether it is busy.
    pub fn refresh(&mut self, mut reports: Vec<(K, Instant, bool)>) {
        reports.sort_by_key(|(_, last, _)| *last);
        for (key, last, busy) in reports {
            self.set_busy(&key, busy);
            if self.entries.peek(&key).is_some_and(|entry| entry.last < last) {
                self.touch(&key, last);
            }
        }
    }

    /// Whether a link has traffic in flight.
    pub fn set_busy(&mut self, key: &K, is_busy: bool) {
        if let Some(Entry { phase: Phase::Up { busy, .. }, .. }) = self.entries.peek_mut(key) {
            *busy = is_busy;
        }
    }

    /// When [`Table::sweep`] is due, or `None` without links.
    pub const fn next_sweep(&self) -> Option<Instant> {
        self.next_sweep
    }

    /// Removes and returns the links that have reached the idle limit, except the [`PoolConfig::min`] most recently
    /// used. The caller closes them.
    pub fn sweep(&mut self, now: Instant) -> Vec<(K, LinkId)> {
        let idle = self.config.idle;
        let is_idle = |entry: &Entry| match entry.phase {
            Phase::Up { link, busy: false, .. } if now.saturating_duration_since(entry.last) >= idle => Some(link),
            _ => None,
        };
        let links = self.entries.iter().filter(|(_, entry)| matches!(entry.phase, Phase::Up { .. }));
        let gone: Vec<(K, LinkId)> =
            links.skip(self.config.min).filter_map(|(key, entry)| Some((key.clone(), is_idle(entry)?))).collect();
        for (key, _) in &gone {
            self.entries.pop(key);
            self.closed(Closed::Idle);
        }
        self.next_sweep = (self.links > 0).then(|| now + self.config.sweep);
        gone
    }

    /// What is known of a peer.
    pub fn state(&self, key: &K) -> Option<State> {
        Some(match self.entries.peek(key)?.phase {
            Phase::Dialling => State::Dialling,
            Phase::Up { busy: true, .. } => State::Busy,
            Phase::Up { busy: false, .. } => State::Idle,
        })
    }

    /// The peer's present link.
    pub fn link(&self, key: &K) -> Option<LinkId> {
        match self.entries.peek(key)?.phase {
            Phase::Up { link, .. } => Some(link),
            Phase::Dialling => None,
        }
    }

    /// Peers with a link or a dial under way, the most recently used first.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.entries.iter().map(|(key, _)| key)
    }

    /// Open links, without dials.
    pub const fn links(&self) -> usize {
        self.links
    }

    /// Links and dials together.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is neither a link nor a dial.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// What happened since the start.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Takes out the least recently used link that is not busy, if there is no room for one more.
    fn make_room(&mut self) -> Result<Option<(K, LinkId)>, PoolFull> {
        if self.entries.len() < self.config.max {
            return Ok(None);
        }
        let oldest_first = self.entries.iter().rev();
        let chosen = oldest_first.filter_map(|(key, entry)| match entry.phase {
            Phase::Up { link, busy: false, .. } => Some((key.clone(), link)),
            _ => None,
        });
        let Some((key, link)) = chosen.take(1).next() else {
            self.counters.full += 1;
            return Err(PoolFull { max: self.config.max });
        };
        self.entries.pop(&key);
        self.closed(Closed::Evicted);
        Ok(Some((key, link)))
    }

    fn closed(&mut self, reason: Closed) {
        self.links -= 1;
        self.counters.closed[reason as usize] += 1;
    }
}

impl<K: Hash + Eq> fmt::Debug for Table<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table")
            .field("entries", &self.entries.len())
            .field("links", &self.links)
            .field("counters", &self.counters)
            .finish_non_exhaustive()
    }
}
