//! The topics of a *mixed* run, in which each message has its own.

use std::ops::Range;

use crate::{Topic, validate_topic};

/// Valid topics, one for each message. Its text separates them by spaces.
///
/// None starts with `$` or `_`, so the rules for reserved topics, inboxes and replies never apply to a mixed run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicList {
    text: String,
    /// Where each name ends.
    ends: Vec<u16>,
}

impl TopicList {
    /// The most names.
    pub const MAX_LEN: usize = 256;

    /// The most bytes of its text.
    pub const MAX_BYTES: usize = 16 << 10;

    /// A run with more messages than this is cheap enough on its one topic.
    const SHORT_RUN: usize = 8;

    /// Reads the topic field of a frame with this many messages. `None` unless it is a valid list for them.
    #[inline]
    pub fn parse(text: &str, messages: usize) -> Option<Self> {
        let may_be_list = (2..=Self::MAX_LEN).contains(&messages) && text.len() <= Self::MAX_BYTES;
        if may_be_list && text.contains(' ') { Self::split(text, messages) } else { None }
    }

    fn split(text: &str, messages: usize) -> Option<Self> {
        let mut ends = Vec::with_capacity(messages);
        let mut start = 0;
        for name in text.as_bytes().split(|byte| *byte == b' ') {
            let end = start + name.len();
            if ends.len() == messages || !text.get(start..end).is_some_and(may_be_listed) {
                return None;
            }
            ends.push(end as u16);
            start = end + 1;
        }
        (ends.len() == messages).then(|| Self { text: text.to_owned(), ends })
    }

    /// The list for a run of `messages` on the topic `first`, and then one on `next`. `None` if they should not be mixed.
    pub fn begin(first: &str, messages: usize, next: &str) -> Option<Self> {
        if messages > Self::SHORT_RUN || first == next || is_special(first) || is_special(next) {
            return None;
        }

        let mut list = Self::default();
        std::iter::repeat_n(first, messages).chain([next]).all(|name| list.push(name)).then_some(list)
    }

    /// Appends a name. Returns `false` if the list is full, or the name cannot be in one.
    #[inline]
    pub fn push(&mut self, name: &str) -> bool {
        if self.ends.len() == Self::MAX_LEN || self.text.len() + name.len() >= Self::MAX_BYTES || !may_be_listed(name) {
            return false;
        }

        if !self.text.is_empty() {
            self.text.push(' ');
        }
        self.text.push_str(name);
        self.ends.push(self.text.len() as u16);
        true
    }

    /// All names, as in a frame.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The names of these messages, as in a frame. Panics if the range is empty or goes beyond the list.
    #[inline]
    pub fn text(&self, messages: Range<usize>) -> &str {
        &self.text[self.start(messages.start)..usize::from(self.ends[messages.end - 1])]
    }

    /// The name of a message. Panics if the list is shorter.
    #[inline]
    pub fn name(&self, message: usize) -> &str {
        self.text(message..message + 1)
    }

    /// A copy of that name.
    pub fn topic(&self, message: usize) -> Topic {
        Topic::trusted(self.name(message))
    }

    /// How many of these messages, from the first on, have the same topic. Panics as [`Self::text`] does.
    #[inline]
    pub fn repeats(&self, messages: Range<usize>) -> usize {
        let first = self.name(messages.start);
        1 + messages.skip(1).take_while(|message| self.name(*message) == first).count()
    }

    /// The list of these messages. Panics as [`Self::text`] does.
    #[must_use]
    pub fn part(&self, messages: Range<usize>) -> Self {
        let start = self.start(messages.start) as u16;
        let ends = self.ends[messages.clone()].iter().map(|end| end - start).collect();
        Self { text: self.text(messages).to_owned(), ends }
    }

    /// The bytes that it has allocated.
    pub const fn memory(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * size_of::<u16>()
    }

    #[inline]
    fn start(&self, message: usize) -> usize {
        message.checked_sub(1).map_or(0, |before| usize::from(self.ends[before]) + 1)
    }
}

#[inline]
fn is_special(name: &str) -> bool {
    matches!(name.as_bytes(), [b'$' | b'_', ..])
}

#[inline]
fn may_be_listed(name: &str) -> bool {
    !is_special(name) && validate_topic(name).is_ok()
}
