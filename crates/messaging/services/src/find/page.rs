//! Lookups in pages, for a client that needs every instance of a service with more than one answer holds.

use sinew_wire::ServiceInstance;

/// A lookup of `$from.NUMBER.NAME` asks for a page. No service can have such a name.
const PREFIX: &str = "$from.";

/// The most instances that pages take from another node.
pub(crate) const MAX_PER_NODE: usize = 2_048;

/// The instances of a service from one instance number on. Unlike a position, a number holds while instances come and go.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageStart(u64);

impl PageStart {
    /// The service that a lookup asks for, and the page if it asks for one.
    pub(crate) fn split(asked: &str) -> (&str, Option<Self>) {
        let parts = asked.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.'));
        parts.and_then(|(number, name)| Some((name, Some(Self(number.parse().ok()?))))).unwrap_or((asked, None))
    }

    /// The instances of this page and all later ones, in order.
    pub(crate) fn select(self, all: impl Iterator<Item = ServiceInstance>) -> Vec<ServiceInstance> {
        let mut rest: Vec<_> = all.filter(|one| one.instance >= self.0).collect();
        rest.sort_by_key(|one| one.instance);
        rest
    }
}
