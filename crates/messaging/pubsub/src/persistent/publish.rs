//! Stores the value that a client of this node publishes, and copies it to the other nodes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use bytes::BytesMut;
use sinew_topic::Topic;
use sinew_wire::RefusedRun;
use sinew_wire::entry::{Entry, Summary};
use sinew_wire::retained::Stamp;

use super::merge::{COPY_ALONE, COPY_BEFORE_MESSAGE};
use super::table::Allowance;
use crate::client::ClientState;
use crate::hub::Hub;
use crate::node::Remote;
use crate::node_queue::Forwarded;
use crate::reach::Recipients;
use crate::retained::value::{Value, time_after, wall_clock};
use crate::route::{Route, RouteNode};
use crate::run::{Origin, Run, Slice};
use crate::shard::ShardState;

/// How far a will is dated back if it replaces no value, or deletes one: an hour, in microseconds.
const WILL_AGE: u64 = 3_600 * 1_000_000;

impl Hub {
    /// Retains the last message of a slice, as a persistent or a local value. Call [`Hub::bound_retained`] afterwards.
    pub(crate) fn retain(
        &self,
        slice: &Slice,
        client: Option<&ClientState>,
        route: &Route,
        state: &mut ShardState,
        now: Instant,
    ) {
        let last = state.persistent.values.get(route.topic.as_str().as_bytes());
        let from_sdk = client.is_some_and(|client| client.queue.is_none());
        let has_login = client.is_some_and(|client| !client.permit.is_unrestricted());
        let replaces = last.as_ref().is_some_and(|last| !last.is_deletion());
        let is_persistent = !from_sdk || replaces || self.persistence.includes_sdk.load(Relaxed);
        let Some(&node) = self.shared.node.get().filter(|_| is_persistent) else {
            return state.retained.keep(slice, has_login, now);
        };
        let mut value = Value::new(slice, Stamp { time: time_after(last.as_ref(), now), node }, now);
        // A will directly follows the value that it replaces. So it loses to whatever the client has published
        // meanwhile on the other side of a partition. A deletion needs a recent time, which says when to forget it.
        let is_will = !from_sdk && client.is_some_and(ClientState::is_silent);
        if is_will {
            let earliest = last.as_ref().map_or(0, |last| last.stamp().time.saturating_add(1));
            let oldest = if replaces && !value.is_deletion() { 0 } else { wall_clock().saturating_sub(WILL_AGE) };
            value = Value::new(slice, Stamp { time: earliest.max(oldest), node }, now);
        }
        if state.persistent.put(&value, last.as_ref(), Allowance::Limit) {
            state.retained.remove(value.key());
            let is_for = |to: &RouteNode, node: &Arc<Remote>| to.direct.is_some() && Arc::ptr_eq(&to.remote, node);
            self.replicate(&value, |node| route.remotes.iter().any(|to| is_for(to, node)), now);
        } else if from_sdk {
            // The SDK promises that the newest value is always kept, so it becomes a local one.
            if replaces {
                state.persistent.delete(&value, value.stamp());
            }
            state.retained.keep(slice, has_login, now);
        } else if let Some(ack) = &slice.run().ack {
            ack.note_refusal(RefusedRun::RetainedFull);
        }
    }

    /// Copies a value to the other nodes, some of which also get the message that has set it.
    pub(crate) fn replicate(&self, value: &Value, gets_message: impl Fn(&Arc<Remote>) -> bool, now: Instant) {
        let replicas = self.persistence.replicas.read();
        let mut copies = [(COPY_ALONE, None), (COPY_BEFORE_MESSAGE, None)];
        for replica in replicas.iter() {
            let (topic, copy) = &mut copies[usize::from(gets_message(replica))];
            if let Some(copy) = copy.get_or_insert_with(|| self.wrap(value, topic, now)) {
                replica.push(Forwarded::clone(copy));
            }
        }
    }

    /// A message of this node whose payload is the value's record. `None` if there is no memory for it; the
    /// next comparison of digests then transfers the value.
    fn wrap(&self, value: &Value, topic: &str, now: Instant) -> Option<Forwarded> {
        let mut entries = BytesMut::new();
        Entry { id: &[], headers: &[], payload: value.encoded() }.encode(&mut entries);
        // With its publisher's instance, the copy stays ahead of the message when publishers take turns.
        let origin = Arc::new(Origin { peer: value.stamp().node, instance: value.record().instance });
        let summary = Summary { messages: 1, any_id: false, any_headers: false };
        let run = Run::new(Topic::parse(topic).ok()?, &origin, entries.freeze(), summary, 1, now);
        let run = run.admitted(0, &self.shared.budget);
        let fits = run.memory.is_some();
        let to = Recipients { direct: 1, ..Recipients::default() };
        fits.then(|| Forwarded::new(Slice::whole(Arc::new(run)), Arc::new(to)))
    }
}
