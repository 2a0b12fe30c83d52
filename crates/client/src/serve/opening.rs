//! The opening of an endless stream that its handler accepts or declines.

use std::sync::Arc;

use sinew_wire::MAX_TEXT;
use sinew_wire::call::{Data, DataFlags, Reply, Status, not_sent};
use tokio::time::Instant;

use crate::serve::procedure::{ProviderPipe, ServeEnd, ServedEntry};
use crate::state::{Shared, State};

/// An endless stream of a procedure that [accepts late](crate::ServeBuilder::accept_late). The first decision counts.
#[derive(Clone)]
pub(crate) struct Opening {
    pub(crate) shared: Arc<Shared>,
    pub(crate) pipe: Arc<ProviderPipe>,
}

impl Opening {
    /// The deadline of the opening, or `None` once the stream is accepted.
    pub(crate) fn until(&self) -> Option<Instant> {
        let mut state = self.shared.state.lock();
        match self.entry(&mut state) {
            Some(entry) => entry.until,
            // The call has ended, so no time is left.
            None => Some(Instant::now()),
        }
    }

    /// Accepts the stream, unless it is already decided.
    pub(crate) fn accept(&self) {
        self.shared.with(|state| {
            if self.entry(state).and_then(|entry| entry.until.take()).is_some() {
                state.send_acceptance(self.pipe.link, self.pipe.call);
            }
        });
    }

    /// Declines the stream and ends the call, unless it is already decided.
    pub(crate) fn decline(&self, reason: &str) {
        let call = self.pipe.call;
        let reason = shortened(reason);

        let is_declined = self.shared.with(|state| {
            if self.entry(state).is_none_or(|entry| entry.until.is_none()) {
                return false;
            }
            state.serving.open.remove(&call);

            let reply = Reply { code: not_sent::DECLINED, ..Reply::failure(call, Status::NotSent, reason) };
            if state.can_write(self.pipe.link) {
                state.batch.frames(|out| reply.encode(out));
            }
            true
        });

        if is_declined {
            self.pipe.end(ServeEnd::Answered);
        }
    }

    /// The entry of the call while it is open. After a reconnect, another call may have the same number.
    fn entry<'a>(&self, state: &'a mut State) -> Option<&'a mut ServedEntry> {
        let entry = state.serving.open.get_mut(&self.pipe.call)?;
        (Arc::ptr_eq(&entry.pipe, &self.pipe) && !self.pipe.has_ended()).then_some(entry)
    }
}

debug_fields!(Opening, pipe);

/// Accepts the stream when it is first used, because no data or credit may precede the acceptance.
pub(crate) fn accept_once(opening: &mut Option<Opening>) {
    if let Some(opening) = opening.take() {
        opening.accept();
    }
}

/// The front of a text that fits into the reply to a failed call.
pub(crate) fn shortened(text: &str) -> &str {
    let end = (0..=MAX_TEXT).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    &text[..end]
}

impl State {
    /// Tells the node that an endless stream has started.
    pub(crate) fn send_acceptance(&mut self, link: u64, call: u64) {
        if self.can_write(link) {
            self.batch.frames(|out| Data { call, flags: DataFlags::ACCEPTED, body: &[] }.encode(out));
        }
    }
}
