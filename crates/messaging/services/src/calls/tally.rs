use std::sync::Arc;

/// Counts the marks that exist, so that no way of ending a call can forget to count down.
#[derive(Debug, Default)]
pub(crate) struct Tally(Arc<()>);

/// Counts in a [`Tally`] until it is dropped.
#[derive(Debug)]
pub(crate) struct Mark {
    _tally: Arc<()>,
}

impl Tally {
    pub(crate) fn mark(&self) -> Mark {
        Mark { _tally: Arc::clone(&self.0) }
    }

    pub(crate) fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}
