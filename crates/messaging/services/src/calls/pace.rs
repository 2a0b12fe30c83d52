//! Keeps what a caller sends within its quota `rate`.
//!
//! A call that fits into one frame is refused above the rate. A longer call is slowed down instead: it starts late, and
//! gets its provider's credit in small pieces. The node still reads the connection, so replies and pings go on.

use std::time::{Duration, Instant};

use sinew_wire::call::{Flags, Request};
use sinew_wire::{OverQuota, Quota};

use crate::calls::call::Call;
use crate::calls::link::CallLink;

/// A piece of credit is this fraction of a second's bytes.
const PIECES_PER_SECOND: u32 = 8;

/// Uploads leave this much of the quota's burst to the login's other messages, which would otherwise be refused.
const HEADROOM: Duration = Duration::from_millis(500);

/// Counts a request, and returns how long its call has to wait. Fails if the call cannot wait for that long.
pub(crate) fn charge_request(
    link: &CallLink,
    request: &Request<'_>,
    timeout: Duration,
    now: Instant,
) -> Result<Duration, OverQuota> {
    let Some(allowed) = link.rate() else { return Ok(Duration::ZERO) };

    let delay = link.permit.charge(0, now);
    if !delay.is_zero() {
        let over = OverQuota { quota: Quota::Rate, allowed };
        link.permit.record_quota(over);
        if !request.flags.contains(Flags::MORE) || delay >= timeout {
            return Err(over);
        }
    }

    link.permit.charge(request.name.len() + request.headers.as_bytes().len() + request.body.len(), now);
    Ok(delay)
}

/// Gives the caller `bytes` and the withheld credit, as far as its quota allows. The call's timer sends the rest.
pub(crate) fn credit_caller(call: &mut Call, bytes: u32, now: Instant) {
    let upload = call.upload();
    let is_sending = upload.is_open() || upload.hedge().is_some();
    let owed = upload.withhold(0).saturating_add(bytes);
    let Some((link, number)) = call.peer().filter(|_| owed > 0) else { return };
    let Some(allowed) = link.rate().filter(|_| is_sending) else {
        return link.queue.send_credit((number, false), owed);
    };

    let delay = link.permit.charge(0, now.checked_sub(HEADROOM).unwrap_or(now));
    let piece = if delay.is_zero() { allowed.div_ceil(PIECES_PER_SECOND.into()).min(owed.into()) as u32 } else { 0 };
    link.queue.send_credit((number, false), piece);
    if bytes > 0 && piece == 0 {
        link.permit.record_quota(OverQuota { quota: Quota::Rate, allowed });
    }

    if piece < owed {
        call.upload().withhold(owed - piece);
        call.wake_by(now + if piece > 0 { Duration::from_secs(1) / PIECES_PER_SECOND } else { delay });
    }
}
