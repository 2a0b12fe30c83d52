//! Tells only those nodes of an instance's new metadata that have its listing, or a watch.
//!
//! Gossip would bring a new record to every node of the realm. It still does whenever a notice may not be enough: if one
//! is not confirmed in time, for a settle, and for many readers.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::PeerId;

use crate::find::fetch::request_with_retry;
use crate::find::protocol::Question;
use crate::find::state::{DiscoveryState, Tables};

/// How long a near node has to confirm a notice.
const TIMEOUT: Duration = Duration::from_secs(2);

impl DiscoveryState {
    /// Call it before the instances are read for `node`, so that no change falls in between.
    pub(crate) fn add_reader(&self, name: &str, node: PeerId) {
        let state = &mut *self.state.lock();
        if state.registry.instances(name) > 0 {
            state.readers.add(name, node);
        }
    }

    /// A local instance has new metadata. Must be called in a tokio runtime.
    pub(crate) fn metadata_changed(self: &Arc<Self>, state: &mut Tables, name: &Arc<str>, instances: u32) {
        let Some(nodes) = state.readers.take(name) else { return self.local_changed(state, [(name, instances)]) };

        self.snapshot.store(Arc::new(state.registry.snapshot()));
        if let Some(table) = state.cache.get(name) {
            table.changed();
        }
        state.watchers.changed(name);
        self.next_revision();
        self.maintenance_due.notify_one();

        for node in nodes {
            if state.readers.queue(node, name) {
                tokio::spawn(Arc::clone(self).send_notices(node));
            }
        }
    }

    /// Hands all changes whose notices are not confirmed yet to the gossip.
    pub(crate) fn gossip_unconfirmed(&self) {
        let state = &mut *self.state.lock();
        let names = state.readers.take_unconfirmed();
        self.gossip(state, names);
    }

    fn gossip(&self, state: &mut Tables, names: Vec<Arc<str>>) {
        for name in names {
            let instances = state.registry.instances(&name);
            self.counts.notices_gossiped.inc();
            self.publish_change(state, &name, instances);
        }
    }

    async fn send_notices(self: Arc<Self>, node: PeerId) {
        loop {
            let Some(names) = self.state.lock().readers.next_notice(node) else { return };
            if !self.notify(node, names).await {
                break;
            }
        }

        let state = &mut *self.state.lock();
        let names = state.readers.give_up(node);
        self.gossip(state, names);
    }

    async fn notify(&self, node: PeerId, names: Vec<String>) -> bool {
        let Some(links) = self.links.get().filter(|links| links.gossips_changes(&node)) else { return false };
        let question = Question::Changed { names }.encode();
        request_with_retry(&**links, node, question, self.patience(TIMEOUT, &[node])).await.is_ok()
    }

    /// Handles the notice of another node.
    pub(crate) fn noticed(&self, node: PeerId, names: Vec<String>) {
        let state = &mut *self.state.lock();
        for name in names {
            if let Some(table) = state.cache.get(&name) {
                table.outdate_row(&node);
            }
            if state.directory.instances(&name) > 0 {
                state.watchers.changed(&name.into());
            }
        }
        self.next_revision();
    }
}
