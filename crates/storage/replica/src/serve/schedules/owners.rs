//! What the owner of a schedule means to the leader: whether its tick may fire.

use std::sync::Arc;

use sinew_access::{Meter, Timestamp};
use sinew_connection::clock;
use sinew_stream::SUSPENDED_MS;
use sinew_wire::stream::{PAUSED_MS, Rejection, Schedule, ScheduleInfo, ScheduleOwner};

use super::timing;
use crate::serve::local::Local;

/// What the access list says about a tick.
pub(super) enum Standing {
    /// The tick may fire, and counts against this quota if there is one.
    Allowed(Option<Rate>),
    /// The owner has used up its quota `rate` for now.
    OverRate,
    /// With the key or name that the list revokes.
    Revoked(String),
    /// With what the owner lacks. A later list may give it back.
    Denied(String),
    /// The node has no list yet, or one that is older than its restored backup, so it cannot rule out a revocation.
    Unknown,
}

/// An owner's quota `rate`, which its connections to this node share.
pub(super) struct Rate {
    meter: Arc<Meter>,
    bytes_per_second: u64,
}

impl Rate {
    pub(super) fn charge(&self, bytes: usize) {
        self.meter.charge(bytes, self.bytes_per_second, clock::now());
    }
}

pub(super) fn standing(local: &Local, owner: Option<&ScheduleOwner>, schedule: &Schedule, date_ms: u64) -> Standing {
    let Some(owner) = owner else { return Standing::Allowed(None) };
    let Some(logins) = local.logins.get() else { return Standing::Unknown };

    let access = logins.access.load();
    if let Some(revoked) = access.revocation_of(owner) {
        return Standing::Revoked(revoked.to_string());
    }
    if (access.signed().is_none() && !access.is_unrestricted()) || access.is_older_than_backup() {
        return Standing::Unknown;
    }

    let now = Timestamp::from_unix(date_ms / 1_000);
    if let Some(denial) = access.denial_of(owner, schedule, now) {
        return Standing::Denied(denial);
    }

    let Some((login, bytes_per_second)) = access.rate_of(owner, now) else {
        return Standing::Allowed(None);
    };
    let rate = Rate { meter: (logins.meter_of)(&login), bytes_per_second };
    if rate.meter.debt(clock::now()).is_zero() { Standing::Allowed(Some(rate)) } else { Standing::OverRate }
}

impl Standing {
    pub(super) const fn is_permitted(&self) -> bool {
        matches!(self, Self::Allowed(_) | Self::OverRate)
    }
}

/// The first tick of a schedule whose owner has its permission back. A single tick that was missed fires now.
pub(super) fn resumption(schedule: &Schedule, date_ms: u64) -> Result<u64, Rejection> {
    Ok(timing::first(&schedule.timing, date_ms)?.max(date_ms))
}

/// Lists a schedule as the access list will have it, even if the leader has yet to pause or resume it.
pub(in crate::serve) fn review(
    local: &Local,
    date_ms: u64,
    info: &mut ScheduleInfo,
    schedule: &Schedule,
    owner: Option<&ScheduleOwner>,
) {
    match standing(local, owner, schedule, date_ms) {
        Standing::Revoked(subject) => (info.next_ms, info.revocation) = (PAUSED_MS, Some(subject)),
        Standing::Denied(denial) if !info.is_paused() => (info.next_ms, info.denial) = (PAUSED_MS, Some(denial)),
        standing if info.next_ms == SUSPENDED_MS => {
            let next = resumption(schedule, date_ms).ok().filter(|_| standing.is_permitted());
            info.next_ms = next.unwrap_or(PAUSED_MS);
        }
        _ => {}
    }
}
