//! One stream: its index, keys and consumers, kept consistent as messages are added and removed.

use std::sync::Arc;

use sinew_topic::Pattern;
use sinew_wire::stream::{
    CopyDirection, CopyState, Epoch, Lineage, MAX_PATTERNS, Rejection, Replies, Source, Start, StreamConfig,
    StreamInfo, StreamKind, StreamRules,
};

use crate::common::Common;
use crate::consumer::Consumer;
use crate::consumers::Consumers;
use crate::epochs::{Epochs, Numbers};
use crate::fed::Fed;
use crate::index::Index;
use crate::key::{Fields, Reader, Section};
use crate::pairs::Pairs;
use crate::ruled::Ruled;
use crate::run::Run;
use crate::tables::Tables;
use crate::timetable::Timetable;

/// The least that a skip adds, in case the clock is wrong or the numbers are ahead of it.
const MIN_SKIP: u64 = 1_000_000_000;

/// The latest clock that a skip believes, in microseconds: the year 2219. That leaves 2^50 numbers below 2^53.
const MAX_SKIP_TO: u64 = (1 << 53) - (1 << 50);

/// Parses the topics of a stream, or a filter.
pub fn parse_patterns(texts: &[String]) -> Result<Vec<Pattern>, Rejection> {
    if !(1..=MAX_PATTERNS).contains(&texts.len()) {
        return Err(Rejection::Invalid(format!("1 to {MAX_PATTERNS} topic patterns are needed, not {}", texts.len())));
    }
    let invalid = |error| Rejection::Invalid(format!("invalid pattern: {error}"));
    texts.iter().map(|text| Pattern::parse(text).map_err(invalid)).collect()
}

/// The messages on one topic.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Key {
    pub(crate) messages: u64,
    runs: u64,
    /// The last number of its first run.
    pub(crate) oldest: u64,
    pub(crate) newest: u64,
    /// Whether the tables have an entry for it.
    is_stored: bool,
}

impl Key {
    fn add(&mut self, last: u64, messages: u64) {
        self.oldest = if self.runs == 0 { last } else { self.oldest.min(last) };
        (self.newest, self.runs, self.messages) = (self.newest.max(last), self.runs + 1, self.messages + messages);
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: u64,
    pub(crate) config: StreamConfig,
    /// Its [subjects](Self::subjects).
    pub(crate) patterns: Vec<Pattern>,
    /// The login against whose quotas it counts.
    pub(crate) login: Option<String>,
    pub(crate) last_seq: u64,
    /// The last message that was removed for the stream's age, count or size.
    pub(crate) trimmed: u64,
    /// The time of the last message that a limit has removed, or 0. It affects only reads and is not in snapshots, so it
    /// starts at [the latest possible time](Self::estimate_dropped).
    pub(crate) dropped_time: u64,
    /// No later number lacks its message. In a bucket, only the newest value of a key counts. It affects only reads and
    /// is not in snapshots, so it starts at their last number.
    pub(crate) last_gap: u64,
    /// The earlier values of a queue's `dedup` in milliseconds, by which the ids of its jobs can be found.
    pub(crate) former_dedups: Vec<u64>,
    pub(crate) index: Index,
    /// The number of its keys in the tables. It has them from when it first has `keep_last`.
    pub(crate) keys: Option<u64>,
    /// While a new `keep_last` is being applied: the last topic that is done. Later ones may lack their key.
    pub(crate) sweep: Option<String>,
    /// Expiry and last sequence number of the runs with a time to live.
    pub(crate) expiries: Pairs,
    /// After a pause of the log was confirmed: the next of `expiries` that may have passed during it.
    pub(crate) review: Option<(u64, u64)>,
    pub(crate) consumers: Consumers,
    pub(crate) ruled: Option<Box<Ruled>>,
    /// `None` for the default.
    pub(crate) replies: Option<Replies>,
    /// Every stream has one from format 5 of the log on.
    pub(crate) lineage: Option<Lineage>,
    pub(crate) epochs: Epochs,
    pub(crate) copy: Option<CopyState>,
    pub(crate) fed: Option<Box<Fed>>,
    /// It has one from its first schedule on.
    pub(crate) timetable: Option<Box<Timetable>>,
    /// The deadline under which this stream is listed in `State::timers`, if any.
    pub(crate) due: Option<u64>,
}

impl Stream {
    pub(crate) fn new(id: u64, config: StreamConfig, patterns: Vec<Pattern>) -> Self {
        Self {
            id,
            patterns,
            login: None,
            last_seq: 0,
            trimmed: 0,
            dropped_time: 0,
            last_gap: 0,
            former_dedups: Vec::new(),
            index: Index::new(id),
            keys: config.keep_last.map(|_| 0),
            sweep: None,
            expiries: Pairs::new(Section::Expiries, id),
            review: None,
            consumers: Consumers::default(),
            ruled: None,
            replies: None,
            lineage: None,
            epochs: Epochs::default(),
            copy: None,
            fed: None,
            timetable: None,
            due: None,
            config,
        }
    }

    pub(crate) fn info(&self) -> StreamInfo {
        let mut info = StreamInfo::new(self.config.clone());
        (info.id, info.consumers) = (self.id, self.consumers.len() as u32);
        (info.messages, info.bytes) = (self.index.messages, self.index.bytes);
        (info.first_seq, info.last_seq) = (self.index.oldest().map_or(self.last_seq + 1, Run::first), self.last_seq);
        info
    }

    pub(crate) fn rules(&self) -> Option<&StreamRules> {
        self.ruled.as_ref().map(|ruled| &ruled.rules)
    }

    /// The patterns that are published to it.
    pub(crate) fn subjects(&self) -> &[String] {
        self.fed.as_ref().map_or(&self.config.topics, |fed| &fed.subjects)
    }

    pub(crate) fn sources(&self) -> &[Source] {
        self.fed.as_ref().map_or(&[], |fed| &fed.feed.sources)
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.fed.as_ref().is_some_and(|fed| fed.feed.is_mirror)
    }

    pub(crate) fn direction(&self) -> Option<CopyDirection> {
        self.copy.map(|copy| copy.direction)
    }

    pub(crate) fn sends_jobs_away(&self) -> bool {
        self.config.kind == StreamKind::Queue && self.copy.is_some()
    }

    pub(crate) fn check_writable(&self) -> Result<(), Rejection> {
        match self.direction() {
            Some(CopyDirection::FromHub) => {
                Err(Rejection::Conflict(format!("{} is a copy: write to it in the hub", self.config.name)))
            }
            _ => Ok(()),
        }
    }

    /// Goes on above all numbers that a lost part of its history can have given: at the time in microseconds. Unlike a
    /// fixed distance, that also holds if one backup is restored twice. JavaScript still counts exactly there.
    pub(crate) fn skip_ahead(&mut self, clock_ms: u64, common: &Common) {
        // These get their numbers from elsewhere.
        if self.direction() != Some(CopyDirection::FromHub)
            && !self.is_mirror()
            && !self.rules().is_some_and(|rules| rules.importing)
        {
            let first = self.last_seq + 1;
            self.last_seq = clock_ms.saturating_mul(1_000).min(MAX_SKIP_TO).max(self.last_seq + MIN_SKIP);
            self.note_numbers(first, true, common);
        }
    }

    /// Whether it has given no number yet. It may have skipped some.
    pub(crate) fn is_unused(&self, common: &Common) -> bool {
        let has_only_skipped = |epoch: &Epoch| epoch.is_skipped && (epoch.first, epoch.last) == (1, self.last_seq);
        self.last_seq == 0 || (common.has_codes && self.epochs.history.epochs.last().is_some_and(has_only_skipped))
    }

    /// Lets an unused stream take its numbers from elsewhere, even if it has skipped ahead.
    pub(crate) fn undo_skip(&mut self, common: &Common) {
        if self.last_seq > 0 && self.is_unused(common) {
            self.last_seq = 0;
            self.last_gap = 0;
            self.trimmed = 0;
            self.dropped_time = 0;
            self.epochs = Epochs::default();
            self.consumers.edit_all(|consumer| consumer.progress.next = 1);
        }
    }

    /// Adds the numbers from `first` to its last one to its history.
    pub(crate) fn note_numbers(&mut self, first: u64, is_skipped: bool, common: &Common) {
        let to_hub = self.copy.filter(|copy| copy.direction == CopyDirection::ToHub);
        let confirmed = to_hub.and_then(|copy| copy.position).map(|position| position.seq);
        let numbers = Numbers { owner: self.index.owner, first, last: self.last_seq, is_skipped, confirmed };
        self.epochs.note(numbers, common.term, common.now);
    }

    pub(crate) fn seq_of(&self, start: Start, common: &Common) -> u64 {
        let seq = match start {
            Start::First => self.index.oldest().map(Run::first),
            Start::Seq(seq) => Some(seq.max(1)),
            Start::TimeMs(date) => self.index.first_since(common.calendar.time(date), 0, &*common.tables),
            _ => None,
        };
        seq.unwrap_or(self.last_seq + 1)
    }

    /// Its part of [`Common::keys`].
    pub(crate) fn counted_keys(&self) -> u64 {
        self.config.keep_last.and(self.keys).unwrap_or(0)
    }

    fn key_name(&self, topic: &str) -> Fields {
        Fields::build(|name| name.put_section(Section::Keys).put_numbers([self.index.owner]).put_text(topic))
    }

    /// Finds nothing in a stream that never had `keep_last`.
    pub(crate) fn key(&self, topic: &str, tables: &dyn Tables) -> Option<Key> {
        self.keys?;
        if let Some(value) = tables.get(&self.key_name(topic)) {
            let [messages, runs, oldest, newest] = Reader(&value).numbers();
            return Some(Key { messages, runs, oldest, newest, is_stored: true });
        }
        self.sweep.as_ref()?;
        let mut key = Key::default();
        self.index.scan_topic(topic, 0, tables, |last, messages| {
            key.add(last, messages);
            true
        });
        (key.runs > 0).then_some(key)
    }

    pub(crate) fn save_key(&mut self, topic: &str, key: Key, common: &mut Common) {
        let counted = self.counted_keys();
        let name = self.key_name(topic);
        let value = Fields::build(|value| value.put_numbers([key.messages, key.runs, key.oldest, key.newest]));
        match (key.runs > 0, key.is_stored) {
            (true, true) => common.tables.replace(&name, &value),
            (true, false) => common.tables.insert(&name, &value),
            (false, true) => common.tables.remove(&name),
            (false, false) => {}
        }
        self.keys = self.keys.map(|keys| keys + u64::from(key.runs > 0) - u64::from(key.is_stored));
        common.keys = common.keys + self.counted_keys() - counted;
    }

    /// The run that ends with the current value of a key.
    pub(crate) fn current(&self, topic: &str, tables: &dyn Tables) -> Option<Run> {
        self.config.keep_last?;
        self.index.get(self.key(topic, tables)?.newest, tables).filter(|run| !run.label.deleted)
    }

    pub(crate) fn is_current(&self, run: &Run, tables: &dyn Tables) -> bool {
        let newest = || self.key(&run.label.topic, tables).map(|key| key.newest);
        self.config.keep_last.is_some() && !run.label.deleted && newest() == Some(run.last)
    }

    /// Adds a run to the index, without telling the consumers.
    pub(crate) fn insert(&mut self, run: Run, common: &mut Common) {
        let label = Arc::clone(&run.label);
        if let Some(key) = self.insert_unsaved(run, common) {
            self.save_key(&label.topic, key, common);
        }
    }

    /// Like [`Stream::insert`], but the caller must save the key.
    pub(crate) fn insert_unsaved(&mut self, run: Run, common: &mut Common) -> Option<Key> {
        let key = self.keys.map(|_| {
            let mut key = self.key(&run.label.topic, &*common.tables).unwrap_or_default();
            key.add(run.last, run.messages());
            key
        });
        if let Some(expires) = common.expiry_of(&run) {
            self.expiries.insert((expires, run.last), &mut *common.tables);
        }
        if self.config.kind != StreamKind::Bucket && run.first() > self.index.last_seq + 1 {
            self.last_gap = run.first() - 1;
        }
        common.runs += 1;
        self.index.insert(run, &mut *common.tables);
        key
    }

    /// Removes and returns up to `messages` from the front of a stored run, without telling the consumers.
    fn cut(&mut self, run: &Run, messages: u64, common: &mut Common) -> Run {
        let mut key = self.key(&run.label.topic, &*common.tables);
        let removed = self.cut_unsaved(run, messages, key.as_mut(), common);
        if let Some(key) = key {
            self.save_key(&run.label.topic, key, common);
        }
        removed
    }

    /// Like [`Stream::cut`], but the caller must save the key.
    fn cut_unsaved(&mut self, run: &Run, messages: u64, key: Option<&mut Key>, common: &mut Common) -> Run {
        let topic = &run.label.topic;
        let expires = common.expiry_of(run);
        let tables = &mut *common.tables;
        let removed = self.index.remove(run, messages, tables);
        // Everything identifies a run by its last sequence number, so its entries stay until the whole run is removed.
        let is_gone = removed.last == run.last;
        if self.config.kind != StreamKind::Bucket || key.as_ref().is_none_or(|key| key.newest == removed.last) {
            self.last_gap = self.last_gap.max(removed.last);
        }
        if let Some(timetable) = self.timetable.as_mut().filter(|_| self.config.kind != StreamKind::Queue)
            && timetable.slot(topic, tables).is_some_and(|slot| slot.number == removed.last)
        {
            timetable.remove(topic, tables);
        }
        common.runs -= u64::from(is_gone);
        // After a pause it may still be listed under a later time. That entry goes when it is due.
        if let Some(expires) = expires.filter(|_| is_gone)
            && (expires == run.time.saturating_add(run.label.ttl_ms)
                || self.expiries.contains((expires, run.last), tables))
        {
            self.expiries.remove((expires, run.last), tables);
        }
        if let Some(key) = key {
            (key.messages, key.runs) = (key.messages - removed.messages(), key.runs - u64::from(is_gone));
            if is_gone && key.oldest == run.last {
                key.oldest =
                    (key.runs > 1).then(|| self.index.next_on(topic, run.last, tables)).flatten().unwrap_or(key.newest);
            } else if is_gone && key.newest == run.last {
                key.newest = self.index.last_on(topic, run.last, tables).unwrap_or(key.oldest);
            }
        }
        removed
    }

    /// Makes the messages before `seq` a run of their own, and returns the rest. `seq` must be inside the run.
    pub(crate) fn split(&mut self, run: &Run, seq: u64, common: &mut Common) -> Run {
        let front = self.cut(run, seq - run.first(), common);
        self.insert(front, common);
        run.part(seq, run.last)
    }

    /// Removes and returns up to `messages` from the front of a stored run.
    pub(crate) fn remove(&mut self, run: &Run, messages: u64, common: &mut Common) -> Run {
        let removed = self.cut(run, messages, common);
        self.note_removed(&removed, common);
        removed
    }

    fn note_removed(&mut self, removed: &Run, common: &mut Common) {
        self.consumers.edit_matching(&removed.label.topic, |consumer| {
            consumer.on_removed(removed, common);
            if let Some(given_up) = consumer.given_up().filter(|_| self.ruled.is_some()) {
                given_up.remove(removed.first(), removed.last, &mut *common.tables);
            }
        });

        let was_last = || self.index.next_on(&removed.label.topic, 0, &*common.tables).is_none();
        common.replaced.note_removed(self.id, removed, was_last);
    }

    pub(crate) fn forget_given_up(&self, first: u64, last: u64, common: &mut Common) {
        if self.ruled.is_some() {
            let all = self.consumers.unusual().filter_map(Consumer::given_up);
            all.for_each(|given_up| given_up.remove(first, last, &mut *common.tables));
        }
    }

    /// Like [`Stream::remove`] for the run that contains `seq`, but live readers still get the messages.
    pub(crate) fn retire(&mut self, seq: u64, messages: u64, common: &mut Common) -> Option<u64> {
        let removed = self.remove(&self.index.get(seq, &*common.tables)?, messages, common);
        let messages = removed.messages();
        common.remember(self.id, removed, self.last_seq);
        Some(messages)
    }

    /// Retires the oldest messages of a key while it has too many, and saves it. Returns whether the steps sufficed.
    pub(crate) fn trim_key(&mut self, topic: &str, mut key: Key, steps: &mut usize, common: &mut Common) -> bool {
        let keep = self.config.keep_last.unwrap_or(u64::MAX);
        while key.messages > keep && *steps > 0 {
            *steps -= 1;
            let Some(oldest) = self.index.get(key.oldest, &*common.tables) else {
                self.save_key(topic, key, common);
                return true;
            };

            let removed = self.cut_unsaved(&oldest, key.messages - keep, Some(&mut key), common);
            self.note_removed(&removed, common);
            common.remember(self.id, removed, self.last_seq);
        }

        self.save_key(topic, key, common);
        key.messages <= keep
    }

    /// Removes the values of a key from before `run`, one of which would otherwise become the current one. Returns
    /// their number.
    pub(crate) fn remove_older(&mut self, run: &Run, common: &mut Common) -> u64 {
        let mut messages = 0;
        while let Some(key) = self.key(&run.label.topic, &*common.tables).filter(|key| key.oldest < run.last)
            && let Some(older) = self.index.get(key.oldest, &*common.tables)
        {
            messages += self.remove(&older, u64::MAX, common).messages();
        }
        messages
    }
}
