//! Slots that stay occupied after their call has ended, because the handler runs in a thread that cannot be stopped.
//!
//! The node counts a slot as free when its call ends. So the client reports the held slots, and returns the calls that
//! the node has sent for them. Another provider can then start those calls.
//!
//! The node marks the calls that may be returned, but only after the first report on a connection. So the client reports
//! as soon as it serves the procedure, when no slot is held yet.

use sinew_wire::call::{Notice, Reply, Status, not_sent};

use crate::serve::procedure::{IncomingCall, Procedure};
use crate::state::{Shared, State};

impl Shared {
    /// Counts a worker's slot as held, and returns the waiting calls to the node.
    pub(crate) fn hold_slot(&self, lease: u32, procedure: &Procedure) {
        self.with(|state| {
            let returned = procedure.hold();
            state.report_held(lease);

            for call in returned {
                if state.serving.open.remove(&call.pipe.call).is_some() && state.can_write(call.pipe.link) {
                    state.batch.frames(|out| returned_reply(call.pipe.call).encode(out));
                }
            }
        });
    }

    /// Frees a held slot, and gives the worker's next call. Both happen under one lock, so that a call which the node
    /// sends after the notice finds the slot free.
    pub(crate) fn release_slot(&self, lease: u32, procedure: &Procedure) -> Option<IncomingCall> {
        self.with(|state| {
            procedure.release();
            state.report_held(lease);
            procedure.next()
        })
    }
}

impl State {
    /// Tells the node how many slots of a procedure are held, if the procedure can hold any.
    pub(crate) fn report_held(&mut self, lease: u32) {
        if self.can_write(self.link)
            && self.leases.contains_key(&lease)
            && let Some(procedure) = self.serving.procedures.get(&lease)
            && procedure.handling.holds_slots
        {
            let notice = Notice::Held { lease, slots: procedure.held() };
            self.batch.frames(|out| notice.encode(out));
        }
    }

    /// Tells a new node about the held slots of all procedures.
    pub(crate) fn report_all_held(&mut self) {
        let leases: Vec<u32> = self.serving.procedures.keys().copied().collect();
        for lease in leases {
            self.report_held(lease);
        }
    }
}

/// The reply that gives a call back to the node.
pub(crate) fn returned_reply(call: u64) -> Reply<'static> {
    let reply = Reply::failure(call, Status::NotSent, "its provider is still busy with a call that has ended");
    Reply { code: not_sent::RETURNED, ..reply }
}
