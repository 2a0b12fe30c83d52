//! Lets a client take no work while its program cannot start any.
//!
//! Python's SDK needs this: the client's own threads keep answering the node while the event loop is stuck.

use sinew_wire::Control;
use sinew_wire::call::{Reply, Status, not_sent};
use tokio::sync::oneshot;

use crate::client::Client;
use crate::serve::procedure::ServeEnd;
use crate::state::{LinkPhase, State};

impl Client {
    /// While it is paused, the client's services are withdrawn, and its runners take no jobs. A pause gives back the calls
    /// that have not [begun](crate::Request::begin), and the jobs that [have not](crate::streams::Attempt::set_begun).
    #[doc(hidden)]
    pub fn set_paused(&self, is_paused: bool) {
        self.shared().with(|state| if is_paused { state.pause() } else { state.resume() });
        self.shared().is_paused.send_replace(is_paused);
    }
}

impl State {
    fn pause(&mut self) {
        for (number, lease) in std::mem::take(&mut self.leases) {
            lease.end_link();
            self.paused_leases.insert(number, lease);
            if self.phase == LinkPhase::Up {
                self.batch.control(&Control::Withdraw { lease: number });
                self.withdrawals.insert(number, oneshot::channel().0);
            }
        }

        // An endless stream that was accepted cannot go to another provider.
        let unbegun = self.serving.open.extract_if(|_, call| call.until.is_some() && call.pipe.claim());
        for (number, call) in unbegun.collect::<Vec<_>>() {
            if self.can_write(call.pipe.link) {
                self.batch.frames(|out| paused_reply(number).encode(out));
            }
            call.pipe.end(ServeEnd::Answered);
        }
    }

    fn resume(&mut self) {
        for (number, lease) in std::mem::take(&mut self.paused_leases) {
            lease.request().iter().for_each(|frame| self.send_if_up(frame));
            self.leases.insert(number, lease);
            self.report_held(number);
        }

        let healths: Vec<_> = self.serving.health_frames().collect();
        healths.iter().for_each(|frame| self.send_if_up(frame));
    }
}

pub(crate) fn paused_reply(call: u64) -> Reply<'static> {
    Reply { code: not_sent::RETURNED, ..Reply::failure(call, Status::NotSent, "its provider's program is stuck") }
}
