//! The dates that go into a list. Nodes never use a time before the list's, so a wrong clock must not be signed.

use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use sinew_access::{Note, Timestamp};

/// The start of 2025. An earlier clock was never set.
const EARLIEST: u64 = 1_735_689_600;

/// The difference between two clocks from which one of them counts as wrong.
const MAX_SKEW_SECONDS: u64 = 3600;

/// A smaller difference is always accepted.
const MIN_SKEW_SECONDS: u64 = 60;

pub(crate) const SET_CLOCK: &str = "sudo timedatectl set-ntp true";

pub(crate) fn now() -> Timestamp {
    after(Duration::ZERO)
}

pub(crate) fn after(duration: Duration) -> Timestamp {
    Timestamp::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_add(duration).as_secs())
}

pub(crate) fn is_set(clock: Timestamp) -> bool {
    clock.unix() >= EARLIEST
}

/// Whether another machine's clock differs too much from this one's. The limit is lower for an entry that is `valid`
/// only for a short time, because this machine computes its end and the nodes enforce it.
pub(crate) fn differs(clock: Timestamp, valid: Option<Duration>) -> bool {
    let limit = valid.map_or(u64::MAX, |valid| valid.as_secs() / 10).clamp(MIN_SKEW_SECONDS, MAX_SKEW_SECONDS);
    clock.unix().abs_diff(now().unix()) > limit
}

/// The audit note of a list that this user signs now.
pub(crate) fn note(action: &str) -> Result<Note> {
    ensure!(is_set(now()), "this machine's clock says {}; set it first: {SET_CLOCK}", now());
    let user = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let user = user.unwrap_or_else(|| format!("uid{}", rustix::process::getuid().as_raw()));
    Ok(Note::new(&format!("{user}@{}", hostname::get().unwrap_or_default().to_string_lossy()), now(), action))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_validity_needs_a_more_exact_clock() {
        let minutes = |count: u64| Duration::from_secs(count * 60);
        for (skew, valid, expected) in [
            (50, None, false),
            (70, None, true),
            (50, Some(24 * 60), false),
            (70, Some(24 * 60), true),
            (50, Some(10), true),
            (0, Some(0), false),
        ] {
            assert_eq!(differs(after(minutes(skew)), valid.map(minutes)), expected, "{skew} min, valid {valid:?}");
        }
    }
}
