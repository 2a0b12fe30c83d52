//! The events of a call for its data and credit frames.
//!
//! A stream without a deadline is an ordinary call until its provider accepts it: it is queued, retried and timed out.
//! For the provider's statistics, the acceptance is the answer. The stream occupies a slot and counts as load until it
//! ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::Budget;
use sinew_wire::call::{Data, DataFlags, Flags, MAX_CHUNK};

use crate::calls::answers::Gather;
use crate::calls::call::upload::{Forward, Upload, Violation, grant, spend};
use crate::calls::call::{Call, Execution, ReplyTo, Stage, Step};
use crate::calls::id::CallId;
use crate::calls::link::CallLink;
use crate::calls::procedure::Procedure;
use crate::choice::Pick;

/// Longer than any process lives.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// How long a drain waits for an endless stream: enough for a forwarded request, and well within the drain's own time.
const DRAIN_TIME: Duration = Duration::from_secs(1);

/// The effects of a provider's data frame.
#[derive(Debug)]
pub(crate) struct Answered {
    pub(crate) forward: Result<Forward, Violation>,
    /// The provider to credit with the first frame of a stream, and how long that has taken.
    pub(crate) first: Option<(Arc<Procedure>, Pick, Duration)>,
    /// If the frame accepts an endless stream: where the attempt is, and how long that has taken.
    pub(crate) accepted: Option<(Stage, Duration)>,
    /// The hedge to cancel.
    pub(crate) hedge: Option<CallId>,
    /// Whether there are silent attempts to cancel.
    pub(crate) has_silent: bool,
}

impl Call {
    /// A data frame of the caller. Ends the call if there is no memory to buffer the frame, because no attempt may get
    /// an argument with a gap.
    pub(crate) fn on_caller_data(&mut self, data: &Data<'_>, budget: &Arc<Budget>) -> Step<Result<Forward, Violation>> {
        let forward = match self.upload.receive(data, self.may_upload()) {
            Err(violation) => return Step::Keep(Err(violation)),
            Ok(Some(elsewhere)) => elsewhere,
            Ok(None) => match self.to_provider() {
                Some(provider) => provider,
                None if self.upload.buffer(data, budget) => Forward::Nowhere,
                None => return Step::End,
            },
        };
        Step::Keep(Ok(forward))
    }

    /// Credit of the caller, who may have `most` outstanding. Returns where to send how much of it.
    pub(crate) fn on_caller_credit(&mut self, bytes: u32, most: u32) -> Result<(Forward, u32), Violation> {
        let is_client = self.peer().is_some_and(|(link, _)| link.is_client());
        let granted = grant(&mut self.window, bytes, most, is_client)?;
        if self.current.is_writing {
            self.late_credit = self.late_credit.saturating_add(granted);
        }
        // Credit that arrives before dispatch becomes part of the request's window.
        Ok((self.to_provider().unwrap_or(Forward::Nowhere), granted))
    }

    /// The bytes of data frames that the provider may still send.
    pub(crate) const fn window(&self) -> u32 {
        self.window
    }

    /// The way to the provider, once the request is written.
    fn to_provider(&self) -> Option<Forward> {
        let link = self.stage().link().filter(|_| !self.current.is_writing)?;
        Some(Forward::To(Arc::clone(link), self.current.id.number()))
    }

    /// A data frame that came over `from`. `None` unless the current attempt is there.
    pub(crate) fn on_provider_data(&mut self, from: &CallLink, data: &Data<'_>, now: Instant) -> Option<Answered> {
        if !self.stage().is_at(from) {
            return None;
        }
        self.introduce_provider();

        let accepts = data.flags.contains(DataFlags::ACCEPTED);
        let first = if self.is_unary() && !accepts { None } else { self.begin_stream(now) };
        let accepted = if accepts { self.accept(from, now) } else { None };
        let forward = match accepts && accepted.is_none() {
            true => Err(Violation::Protocol("an acceptance that was not asked for")),
            false => self.pass_to_caller(data),
        };

        // After a mere acceptance, the provider may still refuse the argument, which comes only now.
        if accepted.is_none() || !data.body.is_empty() {
            self.learn(Execution::Streaming);
        }
        let hedge = self.route.as_mut().and_then(|route| route.hedge.take());
        Some(Answered { forward, first, accepted, hedge, has_silent: !self.silent().is_empty() })
    }

    /// Names the provider before the first frame of a stream, because the reply does so only at its end.
    fn introduce_provider(&self) {
        if self.has(Flags::ITEMS_OUT)
            && !self.has_streamed()
            && let Some((link, number)) = self.peer()
        {
            link.send_answerer(number, self.current.answerer.as_deref());
        }
    }

    fn pass_to_caller(&mut self, data: &Data<'_>) -> Result<Forward, Violation> {
        if data.flags.contains(DataFlags::AGAIN) {
            return Err(Violation::Protocol("only the caller's node may ask for an argument"));
        }

        self.window = spend(self.window, data).ok_or(Violation::BeyondCredit)?;
        Ok(match self.spec.reply_to {
            ReplyTo::Peer { ref link, number } => Forward::To(Arc::clone(link), number),
            ReplyTo::Gather { parent, index } => Forward::Gather { parent, index, has_credit: self.window > 0 },
            // A hedge has no window, so the frame is empty.
            ReplyTo::Hedge { .. } => Forward::Nowhere,
        })
    }

    /// The provider to credit with the start of a stream. `None` after the first frame.
    fn begin_stream(&mut self, now: Instant) -> Option<(Arc<Procedure>, Pick, Duration)> {
        let pick = self.current.pick.filter(|pick| !pick.is_streaming)?;
        self.current.pick = Some(pick.streaming());
        Some((Arc::clone(&self.route()?.procedure), pick, now.saturating_duration_since(self.current.sent)))
    }

    /// Credit that came over `from`, which may have `most` outstanding. Returns the amount for the caller, which is 0
    /// unless the current attempt is there.
    pub(crate) fn on_provider_credit(&mut self, from: &CallLink, bytes: u32, most: u32) -> Result<u32, Violation> {
        self.upload.grant(if self.stage().is_at(from) { bytes } else { 0 }, most, from.is_client())
    }

    pub(crate) const fn upload(&mut self) -> &mut Upload {
        &mut self.upload
    }

    /// Lifts the deadline of an endless stream. `None` unless it is one that waits for this.
    fn accept(&mut self, from: &CallLink, now: Instant) -> Option<(Stage, Duration)> {
        let endless = self.endless.as_mut().filter(|endless| endless.accepted.is_none())?;
        endless.accepted = Some(from.endless_served.mark());
        if let Stage::AtProvider(instance) = &self.current.stage {
            endless.slot = Some(instance.streams.mark());
        }
        self.deadline = now + if endless.is_draining { DRAIN_TIME } else { FOREVER };
        self.timer = if self.upload.is_withholding() { now } else { self.deadline };
        Some((self.stage().clone(), now.saturating_duration_since(self.current.sent)))
    }

    /// Gives an endless stream a last deadline. A drain would otherwise wait for it in vain.
    pub(crate) fn on_drain(&mut self, now: Instant) {
        let Some(endless) = &mut self.endless else { return };
        endless.is_draining = true;
        if endless.accepted.is_some() {
            self.deadline = self.deadline.min(now + DRAIN_TIME);
            self.wake_by(self.deadline);
        }
    }

    /// Whether it is a call to all providers that has begun to open its child calls.
    pub(crate) const fn has_parts(&self) -> bool {
        self.gather.is_some()
    }

    /// The answers of a call to all providers.
    pub(crate) fn answers(&mut self) -> Option<&mut Gather> {
        self.gather.as_deref_mut()
    }

    /// The next frame of these answers, as far as the caller has credit. Report it to [`Self::on_answer_sent`].
    pub(crate) fn poll_answer(&self) -> Option<(DataFlags, Bytes)> {
        self.gather.as_ref()?.next_part(MAX_CHUNK.min(self.window as usize))
    }

    pub(crate) fn on_answer_sent(&mut self, bytes: usize) {
        self.learn(Execution::Streaming);
        self.window -= bytes as u32;
        self.gather.iter_mut().for_each(|gather| gather.sent(bytes));
    }
}
