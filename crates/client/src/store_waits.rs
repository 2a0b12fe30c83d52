//! What a flush has to wait for and to report, beyond its pong.

use sinew_wire::RefusedRun;

/// The most topics whose refusals are logged between two flushes.
const MAX_LOGGED: usize = 64;

/// What the node has said about the messages that it stores.
#[derive(Debug, Default)]
pub(crate) struct StoreWaits {
    /// The nonce of the last ping that had to wait for the store, and of the last that the store has answered.
    storing: u64,
    stored: u64,
    /// What `storing` was when the last link ended.
    abandoned: u64,
    /// The first refusal since the last flush.
    refusal: Option<RefusedRun>,
    /// A link has ended before the store's answer, and no flush has reported that.
    pub(crate) is_unanswered: bool,
    logged: Vec<String>,
}

impl StoreWaits {
    pub(crate) fn begin(&mut self, nonce: u64) {
        self.storing = self.storing.max(nonce);
    }

    pub(crate) fn end(&mut self, nonce: u64) {
        self.stored = self.stored.max(nonce);
    }

    /// The next link does not bring the answers of this one.
    pub(crate) fn end_link(&mut self) {
        self.is_unanswered |= self.stored.max(self.abandoned) < self.storing;
        self.abandoned = self.storing;
    }

    /// Whether messages before this ping are on their way to a disk. Call it after the pong.
    pub(crate) const fn is_open(&self, nonce: u64) -> bool {
        self.stored < nonce && nonce <= self.storing
    }

    pub(crate) fn refuse(&mut self, refusal: RefusedRun) {
        self.refusal.get_or_insert(refusal);
    }

    /// Whether a refusal or a denial on this topic is the first since the last flush.
    pub(crate) fn should_log(&mut self, topic: &str) -> bool {
        let is_new = self.logged.len() < MAX_LOGGED && self.logged.iter().all(|logged| logged != topic);
        self.logged.extend(is_new.then(|| topic.to_owned()));
        is_new
    }

    pub(crate) fn take_refusal(&mut self) -> Option<RefusedRun> {
        self.logged.clear();
        let unanswered = std::mem::take(&mut self.is_unanswered).then_some(RefusedRun::StoreUnavailable);
        self.refusal.take().or(unanswered)
    }
}
