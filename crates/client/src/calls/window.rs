//! The receive window of one call, which grows while the application keeps up with the sender.
//!
//! A *round* is the time in which the application reads one window of data. The window doubles after a short round in
//! which the application had to wait for data. It never shrinks: a node with a lower limit may have dropped some of the
//! credit, and withholding that amount later would stall the stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use sinew_core::Overrun;

use crate::calls::growth::{Growth, GrowthBudget};

/// Credit is returned once the application has read this many bytes, or half the window if that is less. A node may
/// have reduced the window to 64 KiB, so a higher threshold might never be reached.
const GRANT_BYTES: u32 = 32 << 10;

/// A longer round points to a slow sender or a congested path, where a larger window would only fill the nodes' queues.
const MAX_ROUND: Duration = Duration::from_millis(300);

/// The first limit on answer bytes that are in transit or unread, unless a stream starts beside many others.
const USUAL_WINDOW: u32 = 256 << 10;

/// The window for large values on a fast path.
pub(crate) const WIDE_WINDOW: u32 = 1 << 20;

/// A smaller window grows to the usual size even with rounds this long. Otherwise, on a path whose round trip exceeds
/// [`MAX_ROUND`], the idle streams beside a download would decide its speed.
const MAX_SMALL_ROUND: Duration = Duration::from_secs(2);

/// As many calls as a node allows a client by default.
const MANY_CALLS: usize = 256;

/// The first window of a call beside `others`.
///
/// The windows of a thousand busy endless streams, with their growth, fit into the 32 MiB that a node buffers for a link.
/// So a slow link holds them back, and ends none. A stream with a deadline starts as small only beside very many calls.
pub(crate) fn first_window(is_stream: bool, is_endless: bool, others: usize) -> u32 {
    if is_endless || (is_stream && others >= MANY_CALLS) {
        ((2_usize << 20) / (others + 1)).clamp(16 << 10, USUAL_WINDOW as usize) as u32
    } else {
        USUAL_WINDOW
    }
}

/// The limits on window growth, shared by a client's calls.
#[derive(Debug, Default)]
pub(crate) struct WindowLimits {
    /// The largest window that the connected node allows, or 0 if it has not announced one. A node disconnects a client
    /// that grants more. The announcement may arrive after the first calls were opened.
    node_max: AtomicU32,
    budget: GrowthBudget,
}

impl WindowLimits {
    pub(crate) fn node_max(&self) -> u32 {
        self.node_max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_node_max(&self, bytes: u64) {
        self.node_max.store(bytes.try_into().unwrap_or(u32::MAX), Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
pub(crate) struct CallWindow {
    size: u32,
    allowed: u32,
    /// Bytes received whose credit has not been returned.
    outstanding: u32,
    /// The part of `outstanding` that the application has read.
    read: u32,
    round: Option<Round>,
    /// `None` for a fixed window.
    limits: Option<Arc<WindowLimits>>,
    growth: Growth,
}

#[derive(Debug)]
struct Round {
    started: Instant,
    bytes: u32,
    reader_waited: bool,
}

impl CallWindow {
    pub(crate) fn fixed(size: u32) -> Self {
        Self { size, ..Self::default() }
    }

    /// A window that may grow to the node's limit, or to `allowed`, a size that the node is known to accept.
    pub(crate) fn growing(size: u32, allowed: u32, limits: &Arc<WindowLimits>) -> Self {
        Self { allowed, limits: Some(Arc::clone(limits)), ..Self::fixed(size) }
    }

    /// Records received bytes. Fails if the sender had no credit for them.
    pub(crate) fn receive(&mut self, bytes: usize) -> Result<(), Overrun> {
        let (outstanding, allowed) = (u64::from(self.outstanding) + bytes as u64, u64::from(self.size));
        if outstanding > allowed {
            return Err(Overrun { outstanding, allowed });
        }
        self.outstanding = outstanding as u32;
        Ok(())
    }

    /// Records that the application found nothing to read.
    pub(crate) const fn reader_waits(&mut self) {
        if let Some(round) = &mut self.round {
            round.reader_waited = true;
        }
    }

    /// Records that the application read received bytes, and returns the credit to grant. Calls `now` only when it
    /// grants credit.
    pub(crate) fn consume(&mut self, bytes: u32, now: impl Fn() -> Instant) -> Option<u32> {
        self.read += bytes;
        if self.read < (self.size / 2).clamp(1, GRANT_BYTES) {
            return None;
        }
        let credit = std::mem::take(&mut self.read);
        self.outstanding -= credit;
        Some(credit + self.grow(credit, now).unwrap_or(0))
    }

    /// Adds `bytes` to the round. If that ends the round and the window grows, returns the increase.
    fn grow(&mut self, bytes: u32, now: impl Fn() -> Instant) -> Option<u32> {
        let limits = self.limits.as_ref()?;
        limits.budget.granted(&self.growth, &now);

        let max = limits.node_max().max(self.allowed);
        if self.size >= max {
            return None;
        }
        if let Some(round) = &mut self.round {
            round.bytes += bytes;
            if round.bytes < self.size {
                return None;
            }
        }
        let now = now();
        let round = self.round.replace(Round { started: now, bytes: 0, reader_waited: false })?;
        let took = now.saturating_duration_since(round.started);
        let max = if took > MAX_ROUND { max.min(USUAL_WINDOW) } else { max };
        if !round.reader_waited || took > MAX_SMALL_ROUND || self.size >= max {
            return None;
        }

        self.increase(self.size.min(max - self.size), now)
    }

    /// Grows to [`WIDE_WINDOW`] without waiting for rounds, as far as the node allows. Returns the increase.
    pub(crate) fn open_wide(&mut self, now: Instant) -> u32 {
        let max = self.limits.as_ref().map_or(0, |limits| limits.node_max().max(self.allowed));
        self.increase(max.min(WIDE_WINDOW).saturating_sub(self.size), now).unwrap_or(0)
    }

    /// Returns `increase` if the budget has room for it.
    fn increase(&mut self, increase: u32, now: Instant) -> Option<u32> {
        if increase == 0 || !self.limits.as_ref()?.budget.reserve(&mut self.growth, increase as usize, now) {
            return None;
        }
        self.size += increase;
        Some(increase)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u32 = 256 << 10;
    const MIB: u32 = 1 << 20;
    const FAST: Duration = Duration::from_millis(20);

    fn limits(node_max: u32) -> Arc<WindowLimits> {
        Arc::new(WindowLimits { node_max: node_max.into(), ..WindowLimits::default() })
    }

    /// A sender spends all its credit once per round trip, 30 times. Returns its final credit.
    fn stream(window: &mut CallWindow, round_trip: Duration, keeps_up: bool) -> u32 {
        stream_from(Instant::now(), window, round_trip, keeps_up)
    }

    fn stream_from(mut now: Instant, window: &mut CallWindow, round_trip: Duration, keeps_up: bool) -> u32 {
        let mut credit = window.size;
        for _ in 0..30 {
            now += round_trip;
            assert_eq!(window.receive(credit as usize), Ok(()));
            assert!(window.receive(1).is_err());
            let parts = (0..credit).step_by(GRANT_BYTES as usize).map(|at| GRANT_BYTES.min(credit - at));
            credit = parts.filter_map(|bytes| window.consume(bytes, || now)).sum();
            if keeps_up {
                window.reader_waits();
            }
        }
        credit
    }

    #[test]
    fn grows_only_as_far_as_the_node_is_known_to_allow() {
        for (node_max, allowed, expected) in
            [(MIB, 0, MIB), (3 * START, 0, 3 * START), (0, MIB, MIB), (0, 0, START), (64 << 10, 0, START)]
        {
            assert_eq!(stream(&mut CallWindow::growing(START, allowed, &limits(node_max)), FAST, true), expected);
        }
        assert_eq!(stream(&mut CallWindow::fixed(START), FAST, true), START);
    }

    #[test]
    fn does_not_grow_for_a_slow_reader_or_a_slow_path() {
        let mut window = CallWindow::growing(START, 0, &limits(MIB));
        assert_eq!(stream(&mut window, FAST, false), START);
        let mut window = CallWindow::growing(START, 0, &limits(MIB));
        assert_eq!(stream(&mut window, 2 * MAX_ROUND, true), START);
    }

    #[test]
    fn idle_streams_do_not_slow_a_download_on_a_long_path() {
        let limits = limits(MIB);
        let mut windows: Vec<_> =
            (0..=60).map(|others| CallWindow::growing(first_window(true, true, others), 0, &limits)).collect();

        // Each stream makes one download, and then stays open.
        for (minute, window) in (0..).zip(&mut windows) {
            let start = Instant::now() + Duration::from_secs(60 * minute);
            stream_from(start, window, Duration::from_millis(320), true);
            assert_eq!(window.size, USUAL_WINDOW, "{minute}");
        }
    }

    #[test]
    fn the_calls_of_a_client_share_one_budget() {
        let limits = limits(u32::MAX);
        let mut windows = [(); 3].map(|()| CallWindow::growing(START, 0, &limits));
        assert_eq!(windows.each_mut().map(|window| stream(window, FAST, true)), [8 * MIB, 2 * START, START]);
        drop(windows);
        assert_eq!(limits.budget.used(), 0);
    }
}
