//! Forwards the data and credit frames of open calls, and checks that senders stay within their credit.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::CallQueueError;
use sinew_wire::call::{Data, DataFlags, INITIAL_WINDOW, refused_body};
use sinew_wire::{Limit, Refusal};

use crate::calls::early_data::EarlyData;
use crate::calls::entry::{CallEntry, ReplyTo};
use crate::calls::finish::Cause;
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::CallLink;
use crate::calls::replies::{BUSY_MS, CONGESTED, OUT_OF_MEMORY, overloaded, refused};
use crate::calls::router::Router;
use crate::calls::table::{Step, Stepped};

/// What to do with a data frame.
enum Action {
    /// Forward it on this link, under this call number.
    Forward(Arc<CallLink>, u64),
    /// Add it to a gathered answer: the parent call, the answer's index, and whether the provider has credit left.
    Gathered(CallId, usize, bool),
    /// Give it to this hedge of the call.
    Hedge(CallId),
    /// Nothing: it was buffered or ignored.
    Done,
    /// Close the sender's connection.
    Violation(Refusal),
    /// Fail the call, because there is no memory to buffer the frame.
    NoRoom,
}

impl Router {
    pub(crate) fn data_from_caller(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        data: &Data<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        if link.rate().is_some() {
            link.permit.charge(data.body.len(), now);
        }

        let Some(id) = link.call(data.call) else { return Ok(()) };
        self.data_for(id, &|entry| entry.came_from(link), data, now)
    }

    /// Handles a caller's data frame for the call `id`, if that call satisfies `is_meant`.
    fn data_for(
        self: &Arc<Self>,
        id: CallId,
        is_meant: &dyn Fn(&CallEntry) -> bool,
        data: &Data<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let stepped = self.table.step(id, |entry| match is_meant(entry) {
            true => Step::Keep((
                self.check_caller_data(id, entry, data),
                id.attempt(entry.attempt),
                entry.stage.is_dispatched(),
            )),
            false => Step::Ignore,
        });
        let Stepped::Kept((action, attempt, was_dispatched)) = stepped else { return Ok(()) };
        match action {
            Action::Forward(to, number) => {
                if to.send_data(number, data.flags, data.body.into()) == Err(CallQueueError::Full) {
                    self.lost(attempt, CONGESTED, now);
                }
            }
            Action::Hedge(hedge) => return self.data_for(hedge, &|_| true, data, now),
            Action::Violation(refusal) => return Err(refusal),
            Action::NoRoom if was_dispatched => self.lost(attempt, OUT_OF_MEMORY, now),
            Action::NoRoom => self.end_call(attempt, &overloaded(BUSY_MS, OUT_OF_MEMORY), now),
            Action::Gathered(..) | Action::Done => {}
        }
        Ok(())
    }

    fn check_caller_data(&self, id: CallId, entry: &mut CallEntry, data: &Data<'_>) -> Action {
        match (entry.stale_uploads, data.flags.contains(DataFlags::AGAIN)) {
            (0, false) => {}
            (0, true) => return Action::Violation(Refusal::Protocol("an argument that was not asked for".to_owned())),
            (_, is_answer) => {
                entry.stale_uploads -= u16::from(is_answer);
                return Action::Done;
            }
        }
        if let Some(hedge) = entry.upload_to {
            return Action::Hedge(hedge);
        }

        if entry.in_ended {
            return Action::Violation(Refusal::Protocol("a data frame after the end of its stream".to_owned()));
        }
        if entry.awaits_acceptance() {
            return Action::Violation(Refusal::Protocol("a data frame before its stream was accepted".to_owned()));
        }
        let credit = u32::try_from(data.body.len()).ok().and_then(|bytes| entry.in_credit.checked_sub(bytes));
        let Some(credit) = credit.filter(|credit| *credit >= entry.withheld) else {
            return Action::Violation(self.beyond_credit());
        };
        entry.in_credit = credit;
        entry.in_ended = data.flags.contains(DataFlags::END);
        if let Some(link) = entry.stage.link()
            && !entry.dispatching
        {
            return Action::Forward(Arc::clone(link), id.attempt(entry.attempt).number());
        }
        let early_data = match &mut entry.early_data {
            Some(early_data) => early_data,
            none => {
                let Some(memory) = self.budget.try_reserve(0) else { return Action::NoRoom };
                none.insert(Box::new(EarlyData::new(memory)))
            }
        };
        if early_data.push(data.flags, data.body) { Action::Done } else { Action::NoRoom }
    }

    /// Handles a data frame from a provider or from its node.
    pub(crate) fn data_from_provider(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        data: &Data<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let attempt = Attempt::of_number(data.call);
        if data.flags.contains(DataFlags::ACCEPTED) {
            self.accepted(link, attempt, now)?;
        }

        let checked = self.table.with(attempt, |entry| {
            let is_sender = entry.stage.is_at(link);
            is_sender.then(|| {
                let first = entry.first_answer();
                (
                    !entry.silent().is_empty(),
                    first,
                    self.check_provider_data(entry, data),
                    entry.route.as_mut().and_then(|route| route.hedge.take()),
                )
            })
        });
        let Some(Some((has_silent, first, action, hedge))) = checked else {
            return if self.resume_silent(link, attempt, now) {
                self.data_from_provider(link, data, now)
            } else {
                Ok(())
            };
        };
        if let Some((procedure, pick)) = first {
            procedure.streaming(&pick, now);
        }
        if let Some(hedge) = hedge {
            self.cancel_call(hedge, now);
        }
        if has_silent {
            self.cancel_silent(attempt.call, |_| true, now);
        }
        match action {
            Action::Forward(to, number) => {
                if to.send_data(number, data.flags, data.body.into()) == Err(CallQueueError::Full) {
                    self.lost(attempt, "the link to the caller is congested", now);
                }
            }
            Action::Violation(refusal) => {
                self.end_refused(attempt, &refusal, now);
                return Err(refusal);
            }
            Action::Gathered(parent, index, more) => {
                if !self.gather_part(parent, index, data.body) || !more {
                    self.lost(attempt, "the answer is too large for a call to all providers", now);
                }
            }
            Action::Done | Action::NoRoom | Action::Hedge(_) => {}
        }
        Ok(())
    }

    fn check_provider_data(&self, entry: &mut CallEntry, data: &Data<'_>) -> Action {
        if data.flags.contains(DataFlags::AGAIN) {
            return Action::Violation(Refusal::Protocol("only the caller's node may ask for an argument".to_owned()));
        }
        let Some(credit) = u32::try_from(data.body.len()).ok().and_then(|bytes| entry.out_credit.checked_sub(bytes))
        else {
            return Action::Violation(self.beyond_credit());
        };
        entry.out_credit = credit;
        entry.has_streamed = true;
        match &entry.reply_to {
            ReplyTo::Peer { link, number } => Action::Forward(Arc::clone(link), *number),
            ReplyTo::Gather { parent, index } => Action::Gathered(*parent, *index, credit > 0),
            // A hedge has no window, so the frame is empty.
            ReplyTo::Hedge { .. } => Action::Done,
        }
    }

    /// Forwards a caller's credit to the provider.
    pub(crate) fn credit_from_caller(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        number: u64,
        bytes: u32,
        now: Instant,
    ) -> Result<(), Refusal> {
        let Some(id) = link.call(number) else { return Ok(()) };
        let stepped = self.table.step(id, |entry| {
            if !entry.came_from(link) {
                return Step::Ignore;
            }
            let Some(granted) = grant(&mut entry.out_credit, bytes, self.config.max_window, link) else {
                return Step::Keep(Err(self.beyond_credit()));
            };
            // Credit that arrives before dispatch becomes part of the request's window.
            if let Some(to) = entry.stage.link() {
                to.queue.send_credit((id.attempt(entry.attempt).number(), true), granted);
            }
            Step::Keep(Ok(()))
        });
        let Stepped::Kept(result) = stepped else { return Ok(()) };
        result?;
        self.send_gathered(id, now);
        Ok(())
    }

    /// Forwards a provider's credit to the caller.
    pub(crate) fn credit_from_provider(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        number: u64,
        bytes: u32,
        now: Instant,
    ) -> Result<(), Refusal> {
        let attempt = Attempt::of_number(number);
        let most = self.config.max_window.max(INITIAL_WINDOW);
        let stepped = self.table.step(attempt.call, |entry| {
            if entry.attempt != attempt.index || !entry.stage.is_at(link) {
                return Step::Ignore;
            }
            let Some(granted) = grant(&mut entry.in_credit, bytes, most, link) else {
                return Step::Keep(Err(self.beyond_credit()));
            };
            if let ReplyTo::Hedge { parent } = entry.reply_to {
                return Step::Keep(Ok(Some((parent, granted))));
            }
            credit_to_caller(entry, None, granted, now);
            Step::Keep(Ok(None))
        });

        match stepped {
            Stepped::Kept(Ok(Some((parent, granted)))) => {
                self.table.step(parent, |entry| {
                    credit_to_caller(entry, Some(attempt.call), granted, now);
                    Step::Keep(())
                });
                Ok(())
            }
            Stepped::Kept(Err(refusal)) => {
                self.end_refused(attempt, &refusal, now);
                Err(refusal)
            }
            _ => Ok(()),
        }
    }

    fn beyond_credit(&self) -> Refusal {
        Refusal::Limit { limit: Limit::CallCredit, allowed: self.config.max_window.into() }
    }

    /// Ends a call whose provider broke the protocol.
    fn end_refused(self: &Arc<Self>, attempt: Attempt, refusal: &Refusal, now: Instant) {
        self.end_attempt(attempt, None, Cause::Lost, &refused(&refused_body(refusal)), now);
    }
}

/// Forwards the credit of a call's provider, or that of its `hedge`, if the caller's data is going to that provider.
fn credit_to_caller(entry: &mut CallEntry, hedge: Option<CallId>, bytes: u32, now: Instant) {
    if entry.upload_to == hedge {
        entry.credit_caller(bytes, now);
    }
}

/// Adds `bytes` to `credit`, up to `most`, and returns the amount added. Returns `None` if a client grants too much.
/// Another node may have a higher limit, so its excess is only ignored.
fn grant(credit: &mut u32, bytes: u32, most: u32, link: &CallLink) -> Option<u32> {
    let room = most.saturating_sub(*credit);
    if bytes > room && link.is_client() {
        return None;
    }
    let granted = bytes.min(room);
    *credit += granted;
    Some(granted)
}
