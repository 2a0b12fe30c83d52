//! The process's memory limit, and how default queue and cache sizes scale with it.
//!
//! A container over its limit is killed silently, whereas a full queue drops messages and counts them.

use std::fs;
use std::sync::OnceLock;

use crate::cgroup::Controller;

/// The defaults of [`Limits`](crate::Limits) are for this much memory, or more. Below it they shrink in proportion.
const PLENTY: u64 = 1 << 30;

/// The defaults for retained values are for this much memory. They cost nothing until they are used.
const PLENTY_FOR_RETAINED: u64 = 4 << 30;

/// Memory of a node with empty queues. It is not available for queues and caches.
const OWN: u64 = 24 << 20;

/// Scaled sizes are rounded down to a multiple of this.
const UNIT: u64 = 1 << 20;

/// Each file holds a number of bytes or "max". Above `high` the kernel throttles a process almost to a halt.
const MEMORY: Controller =
    Controller { name: "memory", v2: &["memory.max", "memory.high"], v1: &["memory.limit_in_bytes"] };

/// The smaller of the machine's memory and the control group limits; `None` if unknown. Read once.
pub(crate) fn available() -> Option<u64> {
    static AVAILABLE: OnceLock<Option<u64>> = OnceLock::new();
    *AVAILABLE.get_or_init(|| {
        let limits = MEMORY.read().into_iter().filter_map(|text| limit(&text));

        // The file comes first, because in an LXC container only the file has the container's share.
        let machine = machine(&fs::read_to_string("/proc/meminfo").unwrap_or_default()).or_else(reported_by_kernel);
        limits.chain(machine).min()
    })
}

/// The memory of the machine, for a service whose `/proc` has only the processes.
#[cfg(target_os = "linux")]
fn reported_by_kernel() -> Option<u64> {
    let info = rustix::system::sysinfo();
    u64::try_from(u128::from(info.totalram) * u128::from(info.mem_unit)).ok()
}

#[cfg(not(target_os = "linux"))]
const fn reported_by_kernel() -> Option<u64> {
    None
}

/// The available memory, if it is so little that defaults are scaled down.
pub(crate) fn scarce() -> Option<u64> {
    available().filter(|available| *available < PLENTY)
}

/// The memory of the machine, from `/proc/meminfo`.
fn machine(info: &str) -> Option<u64> {
    let line = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

/// Scales a default size to the available memory, but not below `least`.
pub(crate) fn scaled(size: u64, least: u64) -> u64 {
    share(size, available(), least)
}

/// Scales a default limit on retained values to the available memory, but not below `least`.
pub(crate) fn scaled_retained(most: u64, least: u64) -> u64 {
    retained_share(most, available(), least)
}

/// A multiple of `least`.
fn retained_share(most: u64, available: Option<u64>, least: u64) -> u64 {
    let available = available.map_or(PLENTY_FOR_RETAINED, |available| available.min(PLENTY_FOR_RETAINED));
    (most / least * available / PLENTY_FOR_RETAINED).max(1) * least
}

fn share(size: u64, available: Option<u64>, least: u64) -> u64 {
    match available {
        Some(available) if available < PLENTY => {
            // The product of two sizes below 1 GiB fits.
            (size.min(PLENTY) * available.saturating_sub(OWN) / (PLENTY - OWN) / UNIT * UNIT).max(least)
        }
        _ => size,
    }
}

/// Parses a limit. `None` means unlimited: "max" in cgroup v2, a huge number in v1.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|limit| *limit < 1 << 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_information_gives_no_limit() {
        assert_eq!(machine(""), None);
        assert_eq!(machine("MemTotal:         498004 kB\nMemFree:          120 kB\n"), Some(498_004 << 10));
        for (text, bytes) in
            [("max\n", None), ("", None), ("9223372036854771712\n", None), ("268435456\n", Some(256 << 20))]
        {
            assert_eq!(limit(text), bytes, "{text:?}");
        }
    }

    #[test]
    fn a_server_retains_millions_of_values_and_a_small_host_thousands() {
        let values = |mib: u64| retained_share(2_000_000, Some(mib << 20), 10_000);
        assert_eq!(
            [65_536, 4_096, 2_048, 512, 64, 1].map(values),
            [2_000_000, 2_000_000, 1_000_000, 250_000, 30_000, 10_000]
        );
        assert_eq!(retained_share(512 << 20, Some(512 << 20), 1 << 20), 64 << 20);
    }

    #[test]
    fn scaled_sizes_are_proportional_and_rounded() {
        let share = |size: u64, available: u64| share(size << 20, Some(available << 20), 2 << 20) >> 20;
        assert_eq!([4_096, 1_024, 512, 256, 64, 16, 1].map(|memory| share(256, memory)), [256, 256, 124, 59, 10, 2, 2]);
        assert_eq!(share(32, 100), 2);
        assert_eq!(super::share(256 << 20, None, 0), 256 << 20);
    }
}
