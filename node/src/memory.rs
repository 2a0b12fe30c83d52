/// Turns off transparent huge pages. Each new huge page makes the kernel clear 2 MiB, which stalls a link for
/// milliseconds. A node's receive buffers take ten or more such pages in its first second. Latency matters more than
/// the few percent of throughput that huge pages give.
pub(crate) fn use_small_pages() {
    refuse_huge_pages(true);
}

/// Restores the default. Call it before starting other programs, which would otherwise inherit the setting.
pub(crate) fn use_any_pages() {
    refuse_huge_pages(false);
}

fn refuse_huge_pages(refuse: bool) {
    // A failure costs only latency.
    #[cfg(target_os = "linux")]
    let _unsupported = rustix::thread::disable_transparent_huge_pages(refuse);
    #[cfg(not(target_os = "linux"))]
    let _nothing_to_refuse = refuse;
}
