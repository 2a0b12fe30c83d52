//! The topics of a slice. Everything here also works for a run with one topic.

use std::ops::Range;
use std::sync::Arc;

use sinew_core::{Batch, Budget};
use sinew_topic::{Topic, TopicList};
use sinew_wire::entry;

use super::{Run, Slice};

impl Run {
    /// Makes it a mixed run. The list must have a topic for each message, and begin with [`Run::topic`]. Such a run
    /// cannot ask for a result or be retained.
    pub fn set_topics(&mut self, topics: Box<TopicList>) {
        self.memory.take_if(|memory| !memory.resize(memory.bytes() + topics.memory()));
        self.topics = Some(topics);
    }

    /// Its topics, some perhaps more than once.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.topics.as_deref().map_or(self.topic.as_str(), TopicList::as_str).split(' ')
    }
}

impl Slice {
    /// Whether its messages may have other topics than [`Run::topic`].
    #[inline]
    pub fn is_mixed(&self) -> bool {
        self.run.topics.is_some()
    }

    /// The places of its messages in the run.
    #[inline]
    pub(crate) const fn indices(&self) -> Range<usize> {
        let first = (self.first & !Self::MARKS) as usize;
        first..first + self.messages as usize
    }

    /// The topic field of its frame.
    #[inline]
    pub(crate) fn topic_field(&self) -> &str {
        self.run.topics.as_ref().map_or(self.run.topic.as_str(), |list| list.text(self.indices()))
    }

    /// The topic of its first message.
    pub(crate) fn first_topic(&self) -> &str {
        self.run.topics.as_ref().map_or(self.run.topic.as_str(), |list| list.name(self.indices().start))
    }

    /// A copy of that topic.
    pub(crate) fn to_topic(&self) -> Topic {
        self.run.topics.as_ref().map_or_else(|| self.run.topic.clone(), |list| list.topic(self.indices().start))
    }

    /// How many messages come before the topic changes.
    pub(crate) fn on_first_topic(&self) -> usize {
        self.run.topics.as_ref().map_or(self.messages as usize, |list| list.repeats(self.indices()))
    }

    /// For the consecutive messages on each topic: that topic, their number, and their entries.
    #[inline]
    pub fn topics(&self) -> impl Iterator<Item = (&str, usize, &[u8])> {
        let mut indices = self.indices();
        let mut rest = self.block();
        std::iter::from_fn(move || {
            if indices.is_empty() {
                return None;
            }
            let (name, messages) = match &self.run.topics {
                Some(list) => (list.name(indices.start), list.repeats(indices.clone())),
                None => (self.run.topic.as_str(), indices.len()),
            };

            indices.start += messages;
            let bytes = if indices.is_empty() { rest.len() } else { entry::prefix_len(rest, messages) };
            Some((name, messages, rest.split_off(..bytes)?))
        })
    }

    /// The same parts, as slices of this run.
    pub(crate) fn split_topics(self) -> impl Iterator<Item = Self> {
        let mut next = Some(self);
        std::iter::from_fn(move || {
            let messages = next.as_ref()?.on_first_topic();
            let (part, rest) = next.take()?.split(messages);
            next = rest;
            Some(part)
        })
    }

    /// The same parts, each in a run with one topic, for a destination that knows no others. Only a mixed run is copied.
    pub(crate) fn unmixed(self, budget: &Arc<Budget>) -> impl Iterator<Item = Self> {
        self.split_topics().map(move |part| if part.is_mixed() { part.copied(budget) } else { part })
    }

    /// Whether the first topic `is_allowed`, and the bytes of the leading messages for which the answer is the same. The
    /// search stops at about `max_bytes`.
    pub(crate) fn first_verdict(&self, max_bytes: usize, is_allowed: impl Fn(&str) -> bool) -> (bool, usize) {
        let mut verdicts = self.topics().map(|(name, _, entries)| (is_allowed(name), entries.len()));
        let (first, mut bytes) = verdicts.next().unwrap_or_default();
        while bytes < max_bytes
            && let Some((_, more)) = verdicts.next().filter(|(verdict, _)| *verdict == first)
        {
            bytes += more;
        }
        (first, bytes.min(max_bytes))
    }

    /// The first `messages`, at least 1, and the rest if there is one.
    pub(crate) fn split(mut self, messages: usize) -> (Self, Option<Self>) {
        if messages < self.messages() { (self.split_front(messages), Some(self)) } else { (self, None) }
    }
}
