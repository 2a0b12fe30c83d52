//! Which persistent MQTT session has published a stored message.
//!
//! Clients that share a login share the publisher's id. A subscription with No Local must get the messages of the other
//! clients in a replay, and never its own. So each run has a *mark*, which only nodes can set or read.

use crate::read::Selection;
use crate::run::NO_SESSION;
use crate::state::State;

impl State {
    /// Gives a mark to the messages that `store` stores. With `None`, it is unknown which session they are from.
    pub(crate) fn with_mark<T>(&mut self, mark: Option<u32>, store: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.common.mark, mark);
        let result = store(self);
        self.common.mark = outer;
        result
    }
}

/// The mark of each run of a plain write. A node leaves out the marks at the end that are [`NO_SESSION`].
pub(crate) fn of_runs(marks: Option<&[u32]>) -> impl Iterator<Item = Option<u32>> {
    (0..).map(move |index| marks.map(|marks| marks.get(index).copied().unwrap_or(NO_SESSION)))
}

impl Selection {
    /// Puts the marks where a reader's runs have no count of deliveries. [`shown_mark`] reads them there.
    pub fn show_marks(&mut self) {
        for piece in &mut self.pieces {
            piece.deliveries = piece.run.mark.map_or(0, |mark| mark.saturating_add(1));
        }
    }
}

/// The mark of a run that was selected with [`Selection::show_marks`]. `None` if the log has recorded none.
pub const fn shown_mark(deliveries: u32) -> Option<u32> {
    deliveries.checked_sub(1)
}
