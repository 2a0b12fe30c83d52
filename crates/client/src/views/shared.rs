use parking_lot::Mutex;
use sinew_wire::Control;
use sinew_wire::view::ViewSource;
use tokio::sync::Notify;

use crate::views::copy::LocalCopy;

/// What a view's handle and the connection share. Its lock is taken after that of the client.
#[derive(Debug)]
pub(crate) struct SharedView {
    pub(crate) copy: Mutex<LocalCopy>,
    pub(crate) changed: Notify,
}

impl SharedView {
    pub(crate) fn new(source: ViewSource) -> Self {
        Self { copy: Mutex::new(LocalCopy::new(source)), changed: Notify::new() }
    }

    /// Changes the copy, and wakes those who wait for it.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut LocalCopy) -> T) -> T {
        let outcome = change(&mut self.copy.lock());
        self.changed.notify_waiters();
        outcome
    }

    /// The frame that starts the view.
    pub(crate) fn begin(&self, view: u32) -> Control {
        Control::OpenView { view, source: self.copy.lock().source.clone() }
    }
}
