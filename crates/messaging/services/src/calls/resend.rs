//! Large arguments. The node keeps no copy of their data frames, and asks the caller's SDK to send them again.

use sinew_wire::call::{Data, DataFlags, Flags, INITIAL_WINDOW};

use crate::calls::entry::{CallEntry, ReplyTo};
use crate::calls::id::CallId;

impl CallEntry {
    /// Whether the caller's data can reach only one provider, because nobody can send it again.
    pub(crate) fn is_sent_once(&self) -> bool {
        let is_repeatable = self.flags.contains(Flags::MOVABLE) && !self.flags.contains(Flags::ITEMS_IN);
        // An endless stream sends nothing until a provider has accepted it.
        self.flags.contains(Flags::MORE) && !is_repeatable && !self.awaits_acceptance()
    }

    /// Whether data frames of the caller may have gone to the provider of this attempt.
    pub(crate) fn has_uploaded(&self) -> bool {
        self.flags.contains(Flags::MORE) && self.stage.is_dispatched() && !self.awaits_acceptance()
    }

    /// Asks the caller to send the argument again, for the next attempt.
    pub(crate) fn restart_upload(&mut self) {
        self.in_ended = false;
        self.in_credit = INITIAL_WINDOW;
        self.early_data = None;
        self.ask_for_argument(None);
    }

    /// Ignores the rest of a repeated argument, because an attempt that has the whole argument is answering.
    pub(crate) fn ignore_upload(&mut self) {
        self.in_ended = true;
        self.early_data = None;
        self.withheld = 0;
        // The caller was not asked, so it never sends the answer that would end this.
        self.stale_uploads = self.stale_uploads.saturating_add(1);
    }

    /// Asks the caller to send the argument again. Its data frames go to `hedge` from now on, or to this call.
    pub(crate) fn ask_for_argument(&mut self, hedge: Option<CallId>) {
        let ReplyTo::Peer { link, number } = &self.reply_to else { return };
        self.upload_to = hedge;
        self.withheld = 0;
        self.stale_uploads = self.stale_uploads.saturating_add(1);

        // Credit for the previous upload must not arrive after this frame. No answer has begun, so only credit is lost.
        link.queue.discard((*number, false));
        link.queue.push_always(|out| Data { call: *number, flags: DataFlags::AGAIN, body: &[] }.encode(out));
    }
}
