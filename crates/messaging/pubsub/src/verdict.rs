//! Remembers the last permission check, because most clients stay on one topic for a while.

use sinew_topic::Topic;

/// The topic that was checked last, and the generation of the permit at that time.
#[derive(Debug, Default)]
pub(crate) struct LastVerdict(Option<(Topic, u64)>);

impl LastVerdict {
    #[inline]
    pub(crate) fn covers(&self, topic: &Topic, generation: u64) -> bool {
        self.0.as_ref().is_some_and(|(last, checked)| *checked == generation && last.is(topic))
    }

    /// `generation` must have been read before the check.
    pub(crate) fn set(&mut self, topic: &Topic, generation: u64) {
        self.0 = Some((topic.clone(), generation));
    }
}
