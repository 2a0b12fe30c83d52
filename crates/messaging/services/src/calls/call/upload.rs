//! The data frames of a caller. The node keeps no copy of those that it has forwarded, and asks the caller's SDK to send
//! them again.

use std::sync::Arc;

use sinew_core::Budget;
use sinew_wire::call::{Data, DataFlags};

use crate::calls::call::early_data::EarlyData;
use crate::calls::id::CallId;
use crate::calls::link::CallLink;

#[derive(Debug, Default)]
pub(crate) struct Upload {
    /// Whether the caller has yet to send its last data frame.
    is_open: bool,
    /// Bytes of data frames that the provider has allowed.
    credit: u32,
    /// The part of `credit` that the caller has not got yet, because of its quota `rate`.
    withheld: u32,
    /// Data that the caller sent before the request was written.
    early: Option<Box<EarlyData>>,
    /// How many requests to send the argument again the caller has yet to answer. Its data is ignored until then.
    unanswered: u16,
    /// Whether such a request has yet to be sent.
    is_request_due: bool,
    /// The hedge that gets the data frames, because this call already has the whole argument.
    hedge: Option<CallId>,
}

/// Why a peer's connection must be closed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Violation {
    Protocol(&'static str),
    BeyondCredit,
}

/// Where a frame goes.
#[derive(Debug)]
pub(crate) enum Forward {
    /// On this link, under this call number.
    To(Arc<CallLink>, u64),
    /// Into the answer number `index` of a call to all.
    Gather { parent: CallId, index: usize, has_credit: bool },
    /// To this hedge of the call.
    Hedge(CallId),
    /// It was buffered or is ignored.
    Nowhere,
}

impl Upload {
    pub(super) fn new(is_open: bool, credit: u32) -> Self {
        Self { is_open, credit, ..Self::default() }
    }

    /// Checks a frame, and takes its bytes from the credit. Returns where it goes, if not to the current attempt.
    /// `may_begin` is false until an endless stream is accepted.
    pub(super) fn receive(&mut self, data: &Data<'_>, may_begin: bool) -> Result<Option<Forward>, Violation> {
        let is_answer = data.flags.contains(DataFlags::AGAIN);
        if self.unanswered > 0 {
            self.unanswered -= u16::from(is_answer);
            return Ok(Some(Forward::Nowhere));
        }
        match self.hedge {
            _ if is_answer => return Err(Violation::Protocol("an argument that was not asked for")),
            Some(hedge) => return Ok(Some(Forward::Hedge(hedge))),
            None if !self.is_open => return Err(Violation::Protocol("a data frame after the end of its stream")),
            None if !may_begin => return Err(Violation::Protocol("a data frame before its stream was accepted")),
            None => {}
        }

        self.credit = spend(self.credit, data).filter(|left| *left >= self.withheld).ok_or(Violation::BeyondCredit)?;
        self.is_open = !data.flags.contains(DataFlags::END);
        Ok(None)
    }

    /// Keeps a frame until the request is written. Returns `false` if there is no room.
    pub(super) fn buffer(&mut self, data: &Data<'_>, budget: &Arc<Budget>) -> bool {
        if self.early.is_none() {
            self.early = budget.try_reserve(0).map(|memory| Box::new(EarlyData::new(memory)));
        }
        self.early.as_mut().is_some_and(|early| early.push(data.flags, data.body))
    }

    pub(super) const fn take_early(&mut self) -> Option<Box<EarlyData>> {
        self.early.take()
    }

    /// Starts again, for the next attempt.
    pub(super) fn restart(&mut self, credit: u32) {
        (self.is_open, self.credit, self.early) = (true, credit, None);
        self.request_again(None);
    }

    /// Ignores the rest of a repeated argument, because an attempt that has the whole argument is answering.
    pub(super) fn ignore_rest(&mut self) {
        (self.is_open, self.withheld, self.early) = (false, 0, None);
        // The caller was not asked, so it never sends the answer that would end this.
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Asks the caller to send the argument again. Its data frames go to `hedge` from now on, or to this call.
    pub(super) const fn request_again(&mut self, hedge: Option<CallId>) {
        (self.hedge, self.withheld, self.is_request_due) = (hedge, 0, true);
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Whether the caller must now be asked to send its argument again. Check it after a retry and after a hedge.
    pub(crate) fn poll_resend(&mut self) -> bool {
        std::mem::take(&mut self.is_request_due)
    }

    /// Adds a provider's credit, up to `most`. Returns the amount added.
    pub(super) fn grant(&mut self, bytes: u32, most: u32, is_client: bool) -> Result<u32, Violation> {
        grant(&mut self.credit, bytes, most, is_client)
    }

    /// Sets the credit that the caller has not got yet, and returns the previous amount.
    pub(crate) const fn withhold(&mut self, bytes: u32) -> u32 {
        std::mem::replace(&mut self.withheld, bytes)
    }

    pub(super) const fn is_withholding(&self) -> bool {
        self.withheld > 0
    }

    /// The bytes of data frames that the provider still allows.
    pub(crate) const fn credit(&self) -> u32 {
        self.credit
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// The hedge that gets the data frames. `None` if they go to this call's own provider.
    pub(crate) const fn hedge(&self) -> Option<CallId> {
        self.hedge
    }
}

/// What is left of `credit` after this frame. `None` if the frame exceeds it.
pub(super) fn spend(credit: u32, data: &Data<'_>) -> Option<u32> {
    credit.checked_sub(u32::try_from(data.body.len()).ok()?)
}

/// Adds `bytes` to `credit`, up to `most`, and returns the amount added. Only a client must not grant too much. Another
/// node may have a higher limit, so its excess is ignored.
pub(super) fn grant(credit: &mut u32, bytes: u32, most: u32, is_client: bool) -> Result<u32, Violation> {
    let granted = bytes.min(most.saturating_sub(*credit));
    if granted < bytes && is_client {
        return Err(Violation::BeyondCredit);
    }
    *credit += granted;
    Ok(granted)
}
