//! Forwards the data and credit frames of open calls, and checks that senders stay within their credit.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::{Body, CallQueueError};
use sinew_wire::call::{Data, DataFlags, INITIAL_WINDOW, refused_body};
use sinew_wire::{Limit, Mark, Refusal};

use crate::calls::call::{Answered, Call, Cause, Forward, ReplyTo, Stage, Step, Violation};
use crate::calls::id::{Attempt, CallId};
use crate::calls::link::CallLink;
use crate::calls::pace::credit_caller;
use crate::calls::replies::{BUSY_MS, CONGESTED, FULL_OF_STREAMS, OUT_OF_MEMORY, overloaded, refused};
use crate::calls::router::Router;
use crate::calls::service_time::TimeSample;
use crate::calls::table::Stepped;

impl Router {
    /// `body` is that of `data`, in the form in which it is passed on.
    pub(crate) fn data_from_caller(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        data: &Data<'_>,
        body: Body<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        if link.rate().is_some() {
            link.permit.charge(data.body.len(), now);
        }

        let Some(id) = link.call(data.call) else { return Ok(()) };
        self.data_for(id, Some(link), data, body, now)
    }

    /// Handles a caller's data frame for the call `id`. `from` is `None` for a hedge, which gets it from its parent.
    fn data_for(
        self: &Arc<Self>,
        id: CallId,
        from: Option<&CallLink>,
        data: &Data<'_>,
        body: Body<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let stepped = self.table.step(id, |call| match from.is_none_or(|link| call.came_from(link)) {
            true => {
                let step = call.on_caller_data(data, &self.budget);
                if data.flags.mark() == Some(Mark::Arrays) && matches!(step, Step::Keep(Ok(Forward::To(..)))) {
                    self.expect_arrays_for_provider(call, data.body.len());
                }
                step
            }
            false => Step::Ignore,
        });
        match stepped {
            Stepped::Kept(Ok(Forward::To(to, number))) => {
                if self.pass_data(&to, number, (data.flags, body), now) == Err(CallQueueError::Full) {
                    self.lost(Attempt::of_number(number), CONGESTED, now);
                }
            }
            Stepped::Kept(Ok(Forward::Hedge(hedge))) => return self.data_for(hedge, None, data, body, now),
            Stepped::Kept(Err(violation)) => return Err(self.refusal(violation)),
            Stepped::Taken(call) => {
                let cause = if call.stage().is_dispatched() { Cause::Lost } else { Cause::Replied };
                self.finish(call, cause, &overloaded(BUSY_MS, OUT_OF_MEMORY), now);
            }
            Stepped::Kept(Ok(_)) | Stepped::Nothing => {}
        }
        Ok(())
    }

    /// Handles a data frame from a provider or from its node.
    pub(crate) fn data_from_provider(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        data: &Data<'_>,
        body: Body<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let attempt = Attempt::of_number(data.call);
        let answered = self.table.with(attempt, |call| {
            if data.flags.mark() == Some(Mark::Arrays) {
                self.expect_arrays_for_caller(call, link);
            }
            call.on_provider_data(link, data, now)
        });
        let Some(Some(Answered { forward, first, accepted, hedge, has_silent })) = answered else {
            return if self.resume_silent(link, attempt, now) {
                self.data_from_provider(link, data, body, now)
            } else {
                Ok(())
            };
        };
        if let Some((procedure, pick, took)) = first {
            procedure.streaming(&pick, took, now);
        }
        if accepted.is_some() && link.conversions.is_any() {
            link.conversions.set_awaits_acceptance((data.call, true), false);
            self.flush_converted(link, (data.call, true), now);
        }
        if let Some((Stage::AtProvider(instance), took)) = accepted {
            self.free_slot(&instance, TimeSample::Answered(took), now);
            self.reject_queued(&instance, instance.take_excess_streams(), |after| overloaded(after, FULL_OF_STREAMS));
        }
        if let Some(hedge) = hedge {
            self.cancel_call(hedge, now);
        }
        if has_silent {
            self.cancel_silent(attempt.call, |_| true, now);
        }
        match forward.map_err(|violation| self.end_violated(attempt, violation, now))? {
            Forward::To(to, number) => {
                if self.pass_data(&to, number, (data.flags, body), now) == Err(CallQueueError::Full) {
                    self.lost(attempt, "the link to the caller is congested", now);
                }
            }
            Forward::Gather { parent, index, has_credit } => {
                if !self.gather_part(parent, index, data.body) || !has_credit {
                    self.lost(attempt, "the answer is too large for a call to all providers", now);
                }
            }
            Forward::Hedge(_) | Forward::Nowhere => {}
        }
        Ok(())
    }

    /// Forwards a caller's credit to the provider.
    pub(crate) fn credit_from_caller(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        number: u64,
        bytes: u32,
        now: Instant,
    ) -> Result<(), Refusal> {
        let (id, key, most) = (link.call(number), (number, false), self.config.max_window);
        let grant = |call: &mut Call| {
            (call.came_from(link) && !link.conversions.has(key)).then(|| call.on_caller_credit(bytes, most))
        };

        let granted = id.and_then(|id| self.table.update(id, grant));
        match granted.transpose().map_err(|violation| self.refusal(violation))? {
            Some((Forward::To(to, number), bytes)) => to.queue.send_credit((number, true), bytes),
            None if link.conversions.add_credit(key, bytes, most) => self.flush_converted(link, key, now),
            _ => id.into_iter().for_each(|id| self.send_gathered(id, now)),
        }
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
        let key = (number, true);
        let mut is_passed_on = false;
        let amount = |_: &mut Call| {
            is_passed_on = !link.conversions.has(key);
            is_passed_on.then_some(bytes)
        };
        self.grant_to_caller(link, Attempt::of_number(number), amount, now)?;

        if !is_passed_on && link.conversions.add_credit(key, bytes, self.config.max_window.max(INITIAL_WINDOW)) {
            self.flush_converted(link, key, now);
        }
        Ok(())
    }

    /// Gives the caller credit in the name of the provider at `link`. `amount` runs with the call locked.
    pub(crate) fn grant_to_caller(
        self: &Arc<Self>,
        link: &CallLink,
        attempt: Attempt,
        amount: impl FnOnce(&mut Call) -> Option<u32>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let most = self.config.max_window.max(INITIAL_WINDOW);
        // The credit of a hedge goes to the caller of its parent.
        let for_parent = self.table.with(attempt, |call| {
            let Some(bytes) = amount(call) else { return Ok(None) };
            let granted = call.on_provider_credit(link, bytes, most)?;
            if let ReplyTo::Hedge { parent } = call.spec().reply_to {
                return Ok(Some((parent, granted)));
            }
            pass_credit(call, None, granted, now);
            Ok(None)
        });

        let for_parent = for_parent.transpose().map_err(|violation| self.end_violated(attempt, violation, now))?;
        if let Some(Some((parent, granted))) = for_parent {
            self.table.update(parent, |call| pass_credit(call, Some(attempt.call), granted, now));
        }
        Ok(())
    }

    /// Gives the endless streams that match a last deadline.
    pub(crate) fn drain_endless(&self, matches: impl Fn(&Call) -> bool, now: Instant) {
        if self.endless.count() == 0 {
            return;
        }
        for attempt in self.table.find(|call| call.is_endless() && matches(call)) {
            self.table.with(attempt, |call| call.on_drain(now));
        }
    }

    fn refusal(&self, violation: Violation) -> Refusal {
        match violation {
            Violation::Protocol(text) => Refusal::Protocol(text.to_owned()),
            Violation::BeyondCredit => {
                Refusal::Limit { limit: Limit::CallCredit, allowed: self.config.max_window.into() }
            }
        }
    }

    /// Ends a call whose provider broke the protocol. Returns the reason for closing its connection.
    fn end_violated(self: &Arc<Self>, attempt: Attempt, violation: Violation, now: Instant) -> Refusal {
        let refusal = self.refusal(violation);
        if let Some(call) = self.table.take_if(attempt.call, |call| call.attempt().id == attempt) {
            self.finish(call, Cause::Lost, &refused(&refused_body(&refusal)), now);
        }
        refusal
    }
}

/// Forwards the credit of a call's provider, or that of its `hedge`, if the caller's data is going to that provider.
fn pass_credit(call: &mut Call, hedge: Option<CallId>, bytes: u32, now: Instant) -> Option<()> {
    (bytes > 0 && call.upload().hedge() == hedge).then(|| credit_caller(call, bytes, now))
}

/// Asks the caller to send its argument again, if the last event needs that. Runs with the call locked, because it
/// would otherwise discard an answer that has begun meanwhile.
pub(crate) fn ask_for_argument(call: &mut Call) {
    if call.upload().poll_resend()
        && let Some((link, number)) = call.peer()
    {
        // Credit for the previous upload must not arrive after this frame. No answer has begun, so only credit is lost.
        link.queue.discard((number, false));
        link.queue.push_always(|out| Data { call: number, flags: DataFlags::AGAIN, body: &[] }.encode(out));
    }
}
