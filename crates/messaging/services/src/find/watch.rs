use std::sync::Arc;

use sinew_access::{Denied, Permit, Verb};

use crate::find::facts::Fact;
use crate::find::state::DiscoveryState;
use crate::find::watchers::Watcher;

/// An event of a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Watched {
    /// An instance of a service has come, gone or changed. Without instances the service is gone.
    Changed {
        /// The service.
        name: Arc<str>,
        /// Its instances.
        instances: u32,
    },
    /// The watcher fell behind. The full list follows, and services missing from it are gone.
    Resync,
}

/// Reports the services with a given prefix: first the existing ones, then changes. Leaves out those that the client
/// may not call.
///
/// Repeated changes of one name are merged. If the bounded queue of changes overflows, it is cleared and the watcher
/// gets [`Watched::Resync`]. Dropping the watch unregisters it.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<DiscoveryState>,
    watcher: Arc<Watcher>,
    number: u64,
    permit: Permit,
    /// `Some` while the full list is being reported, with the last name reported so far.
    listing: Option<Option<Arc<str>>>,
}

impl Watch {
    pub(crate) fn new(shared: Arc<DiscoveryState>, permit: Permit, number: u64, watcher: Arc<Watcher>) -> Self {
        shared.set_flag(&mut shared.state.lock(), Fact::Watching, true);
        Self { shared, watcher, number, permit, listing: Some(None) }
    }

    /// The prefix it watches.
    pub fn prefix(&self) -> &str {
        &self.watcher.prefix
    }

    /// Waits until an event is ready. Cancel safe.
    pub async fn changed(&self) {
        while self.listing.is_none() && !self.watcher.has_work() {
            self.watcher.wake.notified().await;
        }
    }

    /// Takes up to `max` events without waiting.
    pub fn take(&mut self, max: usize) -> Vec<Watched> {
        let mut events = Vec::new();
        // Hold both locks, so that no change falls between reading a count and dequeuing its name.
        let state = self.shared.state.lock();
        let mut pending = self.watcher.pending.lock();
        if pending.overflow && max > 0 {
            pending.overflow = false;
            self.listing = Some(None);
            events.push(Watched::Resync);
        }
        if let Some(after) = self.listing.take() {
            let wanted = max - events.len();
            let rows = state.directory.list_prefix(&self.watcher.prefix, after.as_deref(), wanted);
            if rows.len() == wanted {
                self.listing = Some(rows.last().map(|(name, _)| Arc::clone(name)).or(after));
            }
            events.extend(rows.into_iter().map(|(name, instances)| Watched::Changed { name, instances }));
        }
        while events.len() < max
            && let Some(name) = pending.order.pop_front()
        {
            pending.names.remove(&name);
            let instances = state.directory.instances(&name);
            events.push(Watched::Changed { name, instances });
        }
        drop((pending, state));
        events.retain(|event| !matches!(event, Watched::Changed { name, .. } if !self.permit.may(Verb::Call, name)));
        events
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next(&mut self) -> Watched {
        loop {
            if let Some(events) = self.take(1).pop() {
                return events;
            }
            self.changed().await;
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.watchers.remove(self.number);

        let is_watching = state.watchers.has_watch();
        self.shared.set_flag(&mut state, Fact::Watching, is_watching);
    }
}

/// Refuses a watch that could never report anything, so that the client and the operator learn why.
pub(crate) fn check_prefix(permit: &Permit, prefix: &str) -> Result<(), Denied> {
    if permit.permissions().allowed(Verb::Call).any(|(_, pattern)| can_start_with(pattern.as_str(), prefix)) {
        return Ok(());
    }
    let rest = if prefix.is_empty() || prefix.ends_with('.') { ">" } else { "" };
    permit.check(Verb::Call, &format!("{prefix}{rest}"))
}

/// Whether `pattern` matches some name that starts with `prefix`.
fn can_start_with(pattern: &str, prefix: &str) -> bool {
    let (token, tokens) = pattern.split_once('.').unwrap_or((pattern, ""));
    match prefix.split_once('.') {
        _ if token == ">" => true,
        None => token == "*" || token.starts_with(prefix),
        Some((first, rest)) => (token == "*" || token == first) && !tokens.is_empty() && can_start_with(tokens, rest),
    }
}
