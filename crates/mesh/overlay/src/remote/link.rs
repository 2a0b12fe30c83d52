//! When the link to a member is dialled: again after a failure, and for a better path.

use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use crate::config::DialConfig;
use crate::path::{Goal, LinkNews, Path, SIMULTANEOUS};

/// After this many direct links in a row have ended before the hello was answered, the next dial uses only the overlay.
/// A proxy may be in the way, or the peer may reject our certificate because its clock is wrong.
const CUT_SHORT: u32 = 2;

/// After this many QUIC links in a row have been lost while they were young, TLS goes first. A path may pass QUIC's
/// handshake and drop its large packets.
const LOST_YOUNG: u32 = 3;
const YOUNG: Duration = Duration::from_secs(20);

/// How many times the upgrade interval may double, unless the link is relayed. A firewall rarely changes.
const MAX_DOUBLINGS: u32 = 4;

/// The time between two attempts to move a link to another carrier.
const MOVE_PAUSE: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct LinkDials {
    open: Option<Open>,
    /// Whether the dial that is under way was answered slowly.
    pub(super) was_slow: Option<bool>,
    failures: u32,
    retry_at: Option<Instant>,
    cut_short: u32,
    lost_young: u32,
    avoids_quic_until: Option<Instant>,
    next_move: Option<Instant>,
}

struct Open {
    path: Path,
    carrier: Option<PeerId>,
    since: Instant,
    is_idle: bool,
    /// When to try a better path next, and how many tries have failed.
    upgrade_at: Instant,
    failed_upgrades: u32,
    /// The earliest such time while the path is thin. The members of its node have got their links at about the same time.
    thin_upgrade_at: Instant,
}

impl LinkDials {
    pub(super) fn note(&mut self, news: LinkNews, config: &DialConfig, now: Instant) {
        self.cut_short += u32::from(news == LinkNews::CutShort);
        let interval = config.upgrade_interval;

        match (news, &mut self.open) {
            (LinkNews::Opened { path, carrier, dialled }, _) => {
                // Staggered, so that the two nodes don't try to upgrade at the same time.
                let delay = SIMULTANEOUS * if dialled { 2 } else { 4 };
                let upgrade_at = now + delay.min(interval);
                let thin_upgrade_at = upgrade_at + interval.mul_f64(rand::random_range(1.0..4.0));
                self.open = Some(Open {
                    path,
                    carrier,
                    since: now,
                    is_idle: false,
                    upgrade_at,
                    thin_upgrade_at,
                    failed_upgrades: 0,
                });
                if dialled {
                    self.cut_short = 0;
                }
            }
            (LinkNews::Closed | LinkNews::HungUp | LinkNews::Lost, _) => self.ended(news, config, now),
            // An upgrade has failed. The old link stays.
            (_, Some(open)) => {
                let doubled = if open.path == Path::Relayed { 0 } else { open.failed_upgrades.min(MAX_DOUBLINGS) };
                open.upgrade_at = now + interval * 2u32.pow(doubled);
                open.failed_upgrades += 1;
            }
            (LinkNews::Failed | LinkNews::CutShort, None) => self.back_off(config, now),
            (LinkNews::Yielded, None) => {}
        }
    }

    fn ended(&mut self, news: LinkNews, config: &DialConfig, now: Instant) {
        let Some(Open { path, since, .. }) = self.open.take() else { return };

        if path == Path::Quic && since + YOUNG <= now {
            self.lost_young = 0;
        } else if path == Path::Quic && news == LinkNews::Lost {
            self.lost_young += 1;
            let doubled = self.lost_young.checked_sub(LOST_YOUNG).map(|more| more.min(MAX_DOUBLINGS));
            self.avoids_quic_until = doubled.map(|doubled| now + config.upgrade_interval * 2u32.pow(doubled + 1));
        }

        // Without a backoff, a peer that hangs up at once would be redialled in a tight loop.
        if news != LinkNews::Closed && now < since + config.stable {
            self.back_off(config, now);
        } else {
            self.retry_now();
        }
    }

    /// Jitter shortens the pause by up to half, so that peers that have failed together are not dialled together.
    fn back_off(&mut self, config: &DialConfig, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        let full = sinew_core::backoff(config.backoff_min, self.failures, config.backoff_max);
        self.retry_at = Some(now + full.mul_f64(rand::random_range(0.5..=1.0)));
    }

    pub(super) fn backoff(&self, now: Instant) -> Option<Instant> {
        self.retry_at.filter(|until| now < *until)
    }

    pub(super) const fn retry_now(&mut self) {
        (self.failures, self.retry_at) = (0, None);
    }

    /// The overlay has a new path. `takes_links` says whether a link can take it with a connection of its own.
    pub(super) fn path_found(&mut self, takes_links: bool) {
        self.retry_now();
        if let Some(open) = &mut self.open
            && (open.path == Path::Relayed || (takes_links && open.failed_upgrades > 0))
        {
            (open.upgrade_at, open.thin_upgrade_at, open.failed_upgrades) = (open.since, open.since, 0);
        }
    }

    /// Whether the next dial should use only the overlay. The one after it tries everything again.
    pub(super) const fn take_cut_short(&mut self) -> bool {
        let is_due = self.cut_short >= CUT_SHORT;
        if is_due {
            self.cut_short = 0;
        }
        is_due
    }

    pub(super) fn avoids_quic(&self, now: Instant) -> bool {
        Some(now) < self.avoids_quic_until
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.is_idle)
    }

    /// `carrier` is the one that the overlay has chosen.
    pub(super) fn review(
        &mut self,
        is_in_use: bool,
        carrier: Option<PeerId>,
        has_quic: bool,
        is_thin: bool,
        now: Instant,
    ) -> Option<Goal> {
        let avoids_quic = self.avoids_quic(now);
        let open = self.open.as_mut()?;
        open.is_idle = open.path == Path::Relayed && !is_in_use;
        if now < open.since + SIMULTANEOUS {
            return None;
        }

        if open.path == Path::Relayed && carrier.is_some() && carrier != open.carrier && self.next_move <= Some(now) {
            self.next_move = Some(now + MOVE_PAUSE);
            return Some(Goal::Any);
        }

        let may_be_better = match open.path {
            Path::Unix | Path::Quic => false,
            Path::Tls => has_quic && !avoids_quic,
            Path::Overlay | Path::Wss => true,
            Path::Relayed => open.failed_upgrades == 0 || is_in_use,
        };
        let is_due = open.upgrade_at <= now && (!is_thin || open.thin_upgrade_at <= now);
        (may_be_better && is_due).then_some(Goal::BetterThan(open.path))
    }
}
