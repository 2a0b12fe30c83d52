//! What the owner of a schedule means to the leader: whether its tick may fire.

use std::sync::Arc;

use sinew_access::{Meter, Timestamp};
use sinew_connection::clock;
use sinew_wire::stream::ScheduleOwner;

use crate::serve::local::Local;

/// What the access list says about a tick.
pub(super) enum Standing {
    /// The tick may fire, and counts against this quota if there is one.
    Allowed(Option<Rate>),
    /// The owner has used up its quota `rate` for now.
    OverRate,
    Revoked,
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

pub(super) fn standing(local: &Local, owner: Option<&ScheduleOwner>, date_ms: u64) -> Standing {
    let Some(owner) = owner else { return Standing::Allowed(None) };
    let Some(logins) = local.logins.get() else { return Standing::Unknown };

    let access = logins.access.load();
    if access.revocation_of(owner).is_some() {
        return Standing::Revoked;
    }
    if (access.signed().is_none() && !access.is_unrestricted()) || access.is_older_than_backup() {
        return Standing::Unknown;
    }

    let Some((login, bytes_per_second)) = access.rate_of(owner, Timestamp::from_unix(date_ms / 1_000)) else {
        return Standing::Allowed(None);
    };
    let rate = Rate { meter: (logins.meter_of)(&login), bytes_per_second };
    if rate.meter.debt(clock::now()).is_zero() { Standing::Allowed(Some(rate)) } else { Standing::OverRate }
}
