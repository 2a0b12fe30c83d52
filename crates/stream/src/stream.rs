//! One stream: its index, keys and consumers, kept consistent as messages are added and removed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use sinew_topic::Pattern;
use sinew_wire::stream::{Label, Rejection, Start, StreamConfig, StreamInfo, WhenFull};

use crate::consumer::Consumer;
use crate::index::{Index, Run, Span};

const MAX_PATTERNS: usize = 16;

/// The size at which the cache of labels is cleared.
const MAX_LABELS: usize = 16_384;

/// Maximum number of removed runs that [`Common::recent`] keeps for readers that follow a stream as it grows. Beyond
/// that the oldest is forgotten, and reported as missed.
const MAX_RECENT: usize = 65_536;

/// Parses the topics of a stream, or a filter.
pub fn parse_patterns(texts: &[String]) -> Result<Vec<Pattern>, Rejection> {
    if !(1..=MAX_PATTERNS).contains(&texts.len()) {
        return Err(Rejection::Invalid(format!("1 to {MAX_PATTERNS} topic patterns are needed, not {}", texts.len())));
    }
    let invalid = |error| Rejection::Invalid(format!("invalid pattern: {error}"));
    texts.iter().map(|text| Pattern::parse(text).map_err(invalid)).collect()
}

/// What all streams share.
#[derive(Debug, Default)]
pub(crate) struct Common {
    /// The time of the last batch, in milliseconds since 1970.
    pub(crate) now: u64,
    pub(crate) runs: usize,
    pub(crate) keys: usize,
    /// Messages stored by the current batch.
    pub(crate) stored: u64,
    labels: HashSet<Arc<Label>>,
    /// Runs that were removed because a key got a new value or a job was finished, by stream id and last sequence
    /// number. Readers that follow the stream still get them. Otherwise, if a key were written twice in quick
    /// succession, a watcher would miss the first value. They affect only reads, and are not in snapshots.
    pub(crate) recent: BTreeMap<(u64, u64), Run>,
    recent_order: VecDeque<(u64, u64)>,
}

impl Common {
    pub(crate) fn intern(&mut self, label: Label) -> Arc<Label> {
        if let Some(known) = self.labels.get(&label) {
            return Arc::clone(known);
        }
        if self.labels.len() >= MAX_LABELS {
            self.labels.clear();
        }
        Arc::clone(self.labels.get_or_insert(Arc::new(label)))
    }

    fn remember(&mut self, stream: u64, run: Run) {
        if self.recent_order.len() >= MAX_RECENT
            && let Some(oldest) = self.recent_order.pop_front()
        {
            self.recent.remove(&oldest);
        }
        self.recent_order.push_back((stream, run.last));
        self.recent.insert((stream, run.last), run);
    }
}

/// The messages on one topic.
#[derive(Debug, Default)]
pub(crate) struct Key {
    /// The last sequence number of each run, ascending.
    pub(crate) runs: VecDeque<u64>,
    pub(crate) messages: u64,
}

impl Key {
    fn push(&mut self, run: &Run) {
        self.runs.push_back(run.last);
        self.messages += run.messages();
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: u64,
    pub(crate) config: StreamConfig,
    pub(crate) patterns: Vec<Pattern>,
    pub(crate) last_seq: u64,
    /// The last message that was removed for the stream's age, count or size.
    pub(crate) trimmed: u64,
    pub(crate) index: Index,
    /// Empty without `keep_last`.
    pub(crate) keys: HashMap<String, Key>,
    /// Expiry and last sequence number of the runs with a time to live.
    pub(crate) expiries: BTreeSet<(u64, u64)>,
    pub(crate) consumers: BTreeMap<String, Consumer>,
    /// The deadline under which this stream is listed in `State::timers`, if any.
    pub(crate) due: Option<u64>,
}

impl Stream {
    pub(crate) fn new(id: u64, config: StreamConfig, patterns: Vec<Pattern>) -> Self {
        let (index, keys, expiries, consumers) = Default::default();
        Self { id, config, patterns, last_seq: 0, trimmed: 0, index, keys, expiries, consumers, due: None }
    }

    pub(crate) fn info(&self) -> StreamInfo {
        let mut info = StreamInfo::new(self.config.clone());
        (info.id, info.consumers) = (self.id, self.consumers.len() as u32);
        (info.messages, info.bytes) = (self.index.messages, self.index.bytes);
        (info.first_seq, info.last_seq) = (self.seq_of(Start::First), self.last_seq);
        info
    }

    pub(crate) fn seq_of(&self, start: Start) -> u64 {
        let seq = match start {
            Start::First => self.index.oldest().map(Run::first),
            Start::Seq(seq) => Some(seq.max(1)),
            Start::TimeMs(time) => self.index.first_since(time),
            _ => None,
        };
        seq.unwrap_or(self.last_seq + 1)
    }

    /// The run that ends with the current value of a key.
    pub(crate) fn current(&self, topic: &str) -> Option<&Run> {
        self.index.get(*self.keys.get(topic)?.runs.back()?).filter(|run| !run.label.deleted)
    }

    pub(crate) fn is_current(&self, run: &Run) -> bool {
        self.current(&run.label.topic).is_some_and(|current| current.last == run.last)
    }

    /// Numbers and stores messages, and applies retention. Returns the first sequence number.
    pub(crate) fn store(&mut self, span: Span, label: &Arc<Label>, common: &mut Common) -> u64 {
        let first = self.last_seq + 1;
        self.last_seq += u64::from(span.messages);
        common.stored += u64::from(span.messages);
        let run = Run { last: self.last_seq, time: common.now, span, label: Arc::clone(label) };
        self.consumers.values_mut().for_each(|consumer| consumer.on_stored(&run));
        self.insert(run, common);
        self.trim_key(&label.topic, common);
        self.trim_to_size(common);
        first
    }

    pub(crate) fn insert(&mut self, run: Run, common: &mut Common) {
        if self.config.keep_last.is_some() {
            let key = self.keys.entry_ref(run.label.topic.as_str()).or_default();
            common.keys += usize::from(key.runs.is_empty());
            key.push(&run);
        }
        self.expiries.extend(run.expires().map(|expires| (expires, run.last)));
        common.runs += 1;
        self.index.push(run);
    }

    /// Removes and returns up to `messages` from the front of the run that contains `seq`.
    pub(crate) fn remove(&mut self, seq: u64, messages: u64, common: &mut Common) -> Option<Run> {
        let before = self.index.runs;
        let removed = self.index.remove(seq, messages)?;
        common.runs -= before - self.index.runs;
        // `expiries` and `key.runs` identify a run by its last sequence number, so their entries stay until the whole
        // run is removed.
        if let Some(expires) = removed.expires() {
            self.expiries.remove(&(expires, removed.last));
        }
        if let Some(key) = self.keys.get_mut(&removed.label.topic) {
            key.messages -= removed.messages();
            if let Ok(at) = key.runs.binary_search(&removed.last) {
                key.runs.remove(at);
            }
            if key.runs.is_empty() {
                self.keys.remove(&removed.label.topic);
                common.keys -= 1;
            }
        }
        self.consumers.values_mut().for_each(|consumer| consumer.on_removed(&removed));
        Some(removed)
    }

    /// Like [`Stream::remove`], but live readers still get the messages.
    pub(crate) fn retire(&mut self, seq: u64, messages: u64, common: &mut Common) {
        if let Some(removed) = self.remove(seq, messages, common) {
            common.remember(self.id, removed);
        }
    }

    /// Applies changed settings to the stored messages.
    pub(crate) fn apply_retention(&mut self, common: &mut Common) {
        common.keys -= std::mem::take(&mut self.keys).len();
        if self.config.keep_last.is_some() {
            self.index.from(0).for_each(|run| self.keys.entry_ref(run.label.topic.as_str()).or_default().push(run));
            common.keys += self.keys.len();
            for topic in self.keys.keys().cloned().collect::<Vec<_>>() {
                self.trim_key(&topic, common);
            }
        }
        self.trim_to_size(common);
    }

    fn trim_key(&mut self, topic: &str, common: &mut Common) {
        while let Some(keep) = self.config.keep_last
            && let Some(key) = self.keys.get(topic).filter(|key| key.messages > keep)
        {
            self.retire(key.runs[0], key.messages - keep, common);
        }
    }

    fn trim_to_size(&mut self, common: &mut Common) {
        while self.config.full == WhenFull::DropOldest
            && let Some(oldest) = self.index.oldest()
        {
            let messages = self.index.messages.saturating_sub(self.config.keep_count.unwrap_or(u64::MAX));
            let bytes = self.index.bytes.saturating_sub(self.config.keep_bytes.unwrap_or(u64::MAX));
            if messages == 0 && bytes == 0 {
                return;
            }
            let average = oldest.span.bytes().div_ceil(oldest.messages()).max(1);
            if let Some(removed) = self.remove(oldest.last, messages.max(bytes / average), common) {
                self.trimmed = removed.last;
            }
        }
    }
}
