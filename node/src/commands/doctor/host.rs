//! Checks the host's limits on socket buffers and open files.

use procfs_core::FromRead;
use procfs_core::process::{LimitValue, Limits};
use sinew_link::granted_udp_buffer;

use super::report::Line;

/// Open files that a node needs in addition to its links.
const OTHER_FILES: u64 = 256;

/// Checks that the kernel grants UDP buffers of the requested size.
pub(super) fn udp_buffers(asked: usize) -> Line {
    match granted_udp_buffer(asked) {
        Ok(granted) => judge_buffers(asked, granted),
        Err(error) => Line::unknown("udp buffers", format!("no UDP socket to try them with: {error}")),
    }
}

fn judge_buffers(asked: usize, granted: usize) -> Line {
    let kib = |bytes: usize| bytes >> 10;
    if granted >= asked {
        return Line::passed("udp buffers", format!("{} KiB, as a node asks for", kib(asked)));
    }

    let mend = if cfg!(target_os = "macos") {
        // The limit includes the kernel's bookkeeping.
        format!("sysctl -w kern.ipc.maxsockbuf={}", asked.saturating_mul(2))
    } else {
        format!("sysctl -w net.core.rmem_max={asked} net.core.wmem_max={asked}, and the same in /etc/sysctl.d")
    };
    Line::failed(
        "udp buffers",
        format!("a node asks for {} KiB and gets {}: bursts on busy QUIC links get lost", kib(asked), kib(granted)),
        mend,
    )
}

/// Files that the clients and the links to other nodes may need at once.
pub(super) fn files_needed(max_clients: usize, pool_max: usize) -> u64 {
    (max_clients as u64).saturating_add(pool_max as u64).saturating_add(OTHER_FILES)
}

/// Checks the hard limit on open files of the node's process, or of this process if that can't be read.
pub(super) fn open_files(node: Option<u32>, needed: u64) -> Line {
    let of_node = node.and_then(|pid| Some((hard_limit(pid)?, "the node")));
    let own = || (rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum, "this shell");
    let (limit, whose) = of_node.unwrap_or_else(own);
    judge_files(limit, whose, needed)
}

fn judge_files(limit: Option<u64>, whose: &str, needed: u64) -> Line {
    match limit {
        Some(limit) if limit < needed => Line::failed(
            "open files",
            format!("{whose} may have {limit} open files; max_clients and pool_max need {needed}"),
            format!(
                "LimitNOFILE={needed} in the systemd unit, or ulimit -Hn {needed} before the start; \
                 or a lower limits.max_clients"
            ),
        ),
        Some(limit) => Line::passed("open files", format!("{whose} may have {limit}, {needed} are needed at most")),
        None => Line::passed("open files", format!("{whose} has no limit")),
    }
}

/// A process's hard limit: `None` if unreadable, `Some(None)` if unlimited.
fn hard_limit(pid: u32) -> Option<Option<u64>> {
    match Limits::from_file(format!("/proc/{pid}/limits")).ok()?.max_open_files.hard_limit {
        LimitValue::Unlimited => Some(None),
        LimitValue::Value(limit) => Some(Some(limit)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::report::Verdict;
    use super::*;

    #[test]
    fn small_buffers_fail_and_large_ones_pass() {
        let small = judge_buffers(4 << 20, 208 << 10);
        assert_eq!(small.verdict, Verdict::Failed);
        let setting = if cfg!(target_os = "macos") { "maxsockbuf=8388608" } else { "net.core.rmem_max=4194304" };
        assert!(small.mend.is_some_and(|mend| mend.contains(setting)));
        assert_eq!(judge_buffers(4 << 20, 4 << 20).verdict, Verdict::Passed);
        assert_eq!(udp_buffers(16 << 10).verdict, Verdict::Passed, "every system has so much");
        assert_eq!(udp_buffers(1 << 30).verdict, Verdict::Failed, "and no one so much");
    }

    #[test]
    fn too_few_files_fail() {
        assert_eq!(judge_files(Some(1_024), "it", files_needed(10_000, 1_000)).verdict, Verdict::Failed);
        assert_eq!(judge_files(Some(11_256), "it", files_needed(10_000, 1_000)).verdict, Verdict::Passed);
        assert_eq!(judge_files(None, "it", u64::MAX).verdict, Verdict::Passed);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_limit_of_a_process_is_read() {
        let own = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
        assert_eq!(hard_limit(std::process::id()), Some(own));
        assert_eq!(hard_limit(u32::MAX), None);
    }
}
