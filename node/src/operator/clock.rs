//! The dates that go into a list. Nodes never use a time before the list's, so a wrong clock must not be signed.

use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use sinew_access::{Note, Timestamp};

/// The start of 2025. An earlier clock was never set.
const EARLIEST: u64 = 1_735_689_600;

/// The difference between two clocks from which one of them counts as wrong.
const MAX_SKEW_SECONDS: u64 = 3600;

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

/// Whether another machine's clock differs too much from this one's.
pub(crate) fn differs(clock: Timestamp) -> bool {
    clock.unix().abs_diff(now().unix()) > MAX_SKEW_SECONDS
}

/// The audit note of a list that this user signs now.
pub(crate) fn note(action: &str) -> Result<Note> {
    ensure!(is_set(now()), "this machine's clock says {}; set it first: {SET_CLOCK}", now());
    let user = ["SUDO_USER", "USER", "LOGNAME"].iter().find_map(|name| std::env::var(name).ok());
    let user = user.unwrap_or_else(|| format!("uid{}", rustix::process::getuid().as_raw()));
    Ok(Note::new(&format!("{user}@{}", hostname::get().unwrap_or_default().to_string_lossy()), now(), action))
}
