//! Without the feature `opentelemetry`, the SDK records no spans.

use super::context::{Handled, Trace};

pub(crate) const fn current() -> Option<Trace> {
    None
}

pub(crate) const fn carry<F>(work: F) -> F {
    work
}

pub(crate) struct HandlerSpan;

impl HandlerSpan {
    pub(crate) const fn start(
        (Handled::Procedure(_name) | Handled::Queue(_name)): Handled<'_>,
        _: Option<&Trace>,
    ) -> Self {
        Self
    }

    pub(crate) fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(crate) fn fail(&self, _: impl FnOnce() -> String) {}
}
