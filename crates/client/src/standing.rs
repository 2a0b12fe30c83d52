//! Standing requests: subscriptions, leases and watches, which the client sends again after each reconnect.

use sinew_wire::Refusal;
use tokio::sync::oneshot;

/// The stages of a standing request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// No node has confirmed it yet.
    Asked,
    Active,
    /// It was active before, and waits for a new confirmation.
    Resuming,
    Ended,
}

/// The state of one standing request. `E` is the error that says why it was refused or ended.
#[derive(Debug)]
pub(crate) struct Standing<E> {
    pub(crate) phase: Phase,
    pub(crate) end_reason: Option<E>,
    /// Passes the node's first answer to the application.
    answer: Option<oneshot::Sender<Result<(), E>>>,
}

impl<E: Clone> Standing<E> {
    pub(crate) const fn new(answer: oneshot::Sender<Result<(), E>>) -> Self {
        Self { phase: Phase::Asked, end_reason: None, answer: Some(answer) }
    }

    /// Records that the node no longer has the request.
    pub(crate) fn suspend(&mut self) {
        if self.phase == Phase::Active {
            self.phase = Phase::Resuming;
        }
    }

    /// Activates or ends the request, unless it has ended already. Returns the previous phase.
    pub(crate) fn resolve(&mut self, outcome: Result<(), E>) -> Phase {
        let previous = self.phase;
        if previous != Phase::Ended {
            self.phase = if outcome.is_ok() { Phase::Active } else { Phase::Ended };
            self.end_reason = outcome.clone().err();
        }
        if let Some(answer) = self.answer.take() {
            let _cancelled = answer.send(outcome);
        }
        previous
    }
}

/// Advances `last` to the next request number that is not in use.
pub(crate) fn next_number(last: &mut u32, in_use: impl Fn(&u32) -> bool) -> u32 {
    loop {
        *last = last.wrapping_add(1);
        if !in_use(last) {
            return *last;
        }
    }
}

/// The reason to report when the node ends a standing request.
pub(crate) fn reason_for_end(refusal: Option<Refusal>) -> Refusal {
    refusal.unwrap_or_else(|| Refusal::Protocol("the node gave no reason".to_owned()))
}
