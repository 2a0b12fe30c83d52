//! Stores the value that a client of this node publishes, and copies it to the other nodes.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use sinew_wire::retained::Stamp;

use super::merge::COPY_BEFORE_MESSAGE;
use super::spread::wrap;
use super::table::Allowance;
use crate::client::ClientState;
use crate::hub::Hub;
use crate::node::Remote;
use crate::retained::value::{Value, time_after, wall_clock};
use crate::route::Route;
use crate::run::{Priority, Slice};
use crate::shard::ShardState;

/// How far a will is dated back if it replaces no value, or deletes one: an hour, in microseconds.
const WILL_AGE: u64 = 3_600 * 1_000_000;

/// What the nodes with subscribers get of the message that has set a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    /// The message with the value's stamp, so they need no copy.
    Stamped,
    /// An ordinary message, and so a copy too.
    Unstamped,
    /// No message, so their subscribers get the copy.
    None,
}

/// What has become of a value that a client has published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    Done,
    /// It is in memory, and has yet to be written.
    Unwritten,
    /// There is no room, and the topic keeps its old value.
    Refused,
}

impl Hub {
    /// Retains the last message of a slice, as a persistent or a local value. Call [`Hub::bound_retained`] afterwards.
    #[must_use]
    pub(crate) fn retain(
        &self,
        slice: &Slice,
        client: &ClientState,
        route: &Route,
        state: &mut ShardState,
        now: Instant,
    ) -> Retention {
        let last = state.persistent.values.get(route.topic.as_str().as_bytes());
        let from_sdk = client.queue.is_none();
        let has_login = !client.permit.is_unrestricted();
        let replaces = last.as_ref().is_some_and(|last| !last.is_deletion());
        let is_persistent = !from_sdk || replaces || self.persistence.includes_sdk.load(Relaxed);
        let Some(&node) = self.shared.node.get().filter(|_| is_persistent) else {
            state.retained.keep(slice, has_login, now);
            return Retention::Done;
        };
        let mut value = Value::new(slice, Stamp { time: time_after(last.as_ref(), now), node }, now);
        // A will directly follows the value that it replaces. So it loses to whatever the client has published
        // meanwhile on the other side of a partition. A deletion needs a recent time, which says when to forget it.
        let is_will = !from_sdk && client.is_silent();
        if is_will {
            let earliest = last.as_ref().map_or(0, |last| last.stamp().time.saturating_add(1));
            let oldest = if replaces && !value.is_deletion() { 0 } else { wall_clock().saturating_sub(WILL_AGE) };
            value = Value::new(slice, Stamp { time: earliest.max(oldest), node }, now);
        }
        if !state.persistent.put(&value, last.as_ref(), Allowance::Limit) {
            return Retention::Refused;
        }
        state.retained.remove(value.key());
        self.note_copy(&value, true);

        // If the run ends with a duplicate, no forwarded message can carry the stamp.
        let message = if slice.ends_run() { Message::Stamped } else { Message::Unstamped };
        if message == Message::Stamped {
            slice.run().stamp.store(value.stamp().time, Relaxed);
        }
        self.replicate(&value, route, message, slice.run().priority, now);

        if !self.persistence.unwritten.is_wanted() {
            return Retention::Done;
        }
        self.persistence.unwritten.add(&route.topic, &value);
        Retention::Unwritten
    }

    /// Sends the other nodes an update that this node has accepted. `priority` is that of its message.
    pub(crate) fn replicate(&self, value: &Value, route: &Route, message: Message, priority: Priority, now: Instant) {
        let subscribed = route.remotes.iter().filter(|to| to.direct.is_some() && message != Message::None);
        let gets_message = |remote: &Remote| subscribed.clone().any(|to| to.remote.number == remote.number);

        if message == Message::Unstamped {
            // With its publisher's instance and priority, a copy stays ahead of the message.
            let instance = value.record().instance;
            let copy_of =
                |value: &Value| wrap(COPY_BEFORE_MESSAGE, value.encoded(), instance, priority, &self.shared, now);
            let common = copy_of(value);
            for to in subscribed.clone() {
                let copy = match to.remote.readable(value) {
                    Cow::Borrowed(_) => common.clone(),
                    Cow::Owned(converted) => copy_of(&converted),
                };
                copy.into_iter().for_each(|copy| to.remote.push(copy));
            }
        }

        self.spread.lock().start(&route.topic, value, gets_message, now);
    }
}
