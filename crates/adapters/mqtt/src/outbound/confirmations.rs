//! Confirms the runs of acked publishers once the client has acknowledged all their messages.

use std::collections::BTreeMap;

use sinew_core::session::Session;

/// The open runs by token. Each has a message in flight or stored, so the limits on those bound this table.
#[derive(Debug, Default)]
pub(super) struct Confirmations(BTreeMap<u64, OpenRun>);

#[derive(Debug)]
struct OpenRun {
    unsettled: usize,
    all_delivered: bool,
}

impl Confirmations {
    pub(super) fn open(&mut self, token: Option<u64>, messages: usize) {
        self.0.extend(token.map(|token| (token, OpenRun { unsettled: messages, all_delivered: true })));
    }

    /// Settles one message. A run with a dropped message is never confirmed, so its publisher sees it as unknown.
    #[inline]
    pub(super) fn settle(&mut self, token: Option<u64>, delivered: bool, session: &mut impl Session) {
        let Some(token) = token else { return };
        let Some(run) = self.0.get_mut(&token) else { return };
        run.unsettled -= 1;
        run.all_delivered &= delivered;
        if run.unsettled == 0 && self.0.remove(&token).is_some_and(|run| run.all_delivered) {
            session.confirm(token);
        }
    }
}
