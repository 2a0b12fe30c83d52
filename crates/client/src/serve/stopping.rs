//! Tracks the procedures that are stopping, and which of them the handlers of the others still use.
//!
//! Nobody knows in advance what a handler will call, and a procedure that stayed announced would never run out of
//! calls. So every procedure is withdrawn at once, and is served again while a stopping handler uses it.

use std::sync::Arc;

use crate::clock::wait_for;
use crate::serve::procedure::{Procedure, ServedEntry, Stopping};
use crate::services::lease::{Lease, Offer};
use crate::state::{Shared, State};

tokio::task_local! {
    /// The number of the call whose handler is being polled.
    pub(crate) static HANDLED_CALL: u64;
}

/// The number of the call whose handler runs the current code, if there is one.
pub(crate) fn handled_call() -> Option<u64> {
    HANDLED_CALL.try_with(|call| *call).ok()
}

impl Shared {
    /// Runs `change` under the lock, and wakes all that wait for stopping procedures.
    pub(crate) fn change_stopping<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let outcome = self.with(change);
        self.stopping_changed.notify_waiters();
        outcome
    }

    /// Waits until `holds` is true. It is checked whenever a stopping procedure or one of its calls has changed.
    pub(crate) async fn until_stopping(&self, holds: impl Fn(&State) -> bool) {
        wait_for(&self.stopping_changed, || holds(&self.state.lock()).then_some(())).await;
    }

    /// Notes that the handler of `call` calls `name`. Returns whether it must wait until `name` is served again.
    pub(crate) fn note_use(&self, call: u64, name: &str) -> bool {
        let mut state = self.state.lock();
        let is_stopping = state.is_stopping(name);
        if (is_stopping || state.serves(name))
            && let Some(entry) = state.serving.open.get_mut(&call)
            && !entry.uses.iter().any(|used| used == name)
        {
            entry.uses.push(name.to_owned());
        }

        let must_wait = is_stopping && state.must_wait_for(call, name);
        drop(state);
        if must_wait {
            self.stopping_changed.notify_waiters();
        }
        must_wait
    }
}

impl State {
    /// Whether this client has a lease for the procedure, or has asked for one.
    pub(crate) fn serves(&self, name: &str) -> bool {
        self.served().any(|(lease, _)| lease.name() == name)
    }

    /// The procedures that have a lease.
    pub(crate) fn served(&self) -> impl Iterator<Item = (&Arc<Lease>, &Arc<Procedure>)> {
        let procedures = self.serving.procedures.iter();
        procedures.filter_map(|(number, procedure)| Some((self.leases.get(number)?, procedure)))
    }

    /// Counts the procedure of `lease` as stopping, if it is not counted yet.
    pub(crate) fn begin_stop(&mut self, lease: &Lease) {
        let Offer::Procedure(_, procedure) = &lease.offer else { return };
        procedure.set_stopping();

        let stopping = || Stopping { name: lease.name().to_owned(), is_withdrawn: false };
        self.serving.stopping.entry(lease.number).or_insert_with(stopping);
    }

    /// Counts all procedures that wait for a signal as stopping, although their tasks may not have woken yet.
    pub(crate) fn begin_stops_at_signal(&mut self) {
        let running = self.served().filter(|(_, procedure)| procedure.stops_at_signal() && !procedure.is_stopping());
        let leases: Vec<_> = running.map(|(lease, _)| Arc::clone(lease)).collect();
        for lease in leases {
            self.begin_stop(&lease);
        }
    }

    pub(crate) fn set_withdrawn(&mut self, lease: u32, is_withdrawn: bool) {
        if let Some(stopping) = self.serving.stopping.get_mut(&lease) {
            stopping.is_withdrawn = is_withdrawn;
        }
    }

    /// Whether the handler of `call` must wait until `name` is served again.
    pub(crate) fn must_wait_for(&self, call: u64, name: &str) -> bool {
        self.is_stopping(name)
            && self.stopping_calls().any(|open| open.pipe.call == call)
            && !self.served().any(|(lease, _)| lease.name() == name && lease.is_active())
    }

    /// Whether a running handler of a stopping procedure has called `name`.
    pub(crate) fn is_used_while_stopping(&self, name: &str) -> bool {
        self.stopping_calls().any(|call| call.uses.iter().any(|used| used == name))
    }

    /// Whether no further call can arrive for a stopping procedure, and none of their open calls is `awaited`.
    pub(crate) fn have_stopped(&self, awaited: impl Fn(&ServedEntry) -> bool) -> bool {
        self.serving.stopping.values().all(|stopping| stopping.is_withdrawn) && !self.stopping_calls().any(awaited)
    }

    /// Whether a call is open that a stopping procedure has accepted before its first withdrawal.
    pub(crate) fn has_calls_from_before_stop(&self) -> bool {
        self.stopping_calls().any(|call| self.serving.stopping.contains_key(&call.lease))
    }

    fn is_stopping(&self, name: &str) -> bool {
        self.serving.stopping.values().any(|stopping| stopping.name == name)
    }

    fn stopping_calls(&self) -> impl Iterator<Item = &ServedEntry> {
        self.serving.open.values().filter(|call| {
            let procedure = self.serving.procedures.get(&call.lease);
            procedure.is_some_and(|procedure| procedure.is_stopping()) && !call.pipe.has_ended()
        })
    }
}
