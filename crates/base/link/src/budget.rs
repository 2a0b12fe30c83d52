//! Limits the handshakes that a node starts at once to what its link and its CPU can finish.
//!
//! A handshake needs about 5 kB. If more are started than the link can carry, their packets push each other out of its
//! queue, none ends in time, and each is repeated.
//!
//! The budget is *narrow* while the node's own link delays the set-up of connections. All parts of the mesh that spare a
//! thin link ask it.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_wire::PeerId;
use sinew_wire::round_trip::RoundTrip;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The limit before any handshake has been answered, and its bounds.
const FIRST: usize = 4;
const LEAST: usize = 2;
const MOST: usize = 128;

/// The limit is the number of handshakes that end within this time. QUIC repeats a lost first packet after 1 s, so most
/// handshakes that have met a full queue take longer.
const TARGET: Duration = Duration::from_millis(1_200);

/// A dial to a dead address uses no more of the link, so a turn expires after twice the usual time of a handshake.
const FIRST_TURN: Duration = Duration::from_secs(1);
const SHORTEST_TURN: Duration = Duration::from_millis(250);
const LONGEST_TURN: Duration = Duration::from_secs(4);

/// Until a handshake has been answered, the link may be one that needs this long for the first packets of each.
const FIRST_PAUSE: Duration = Duration::from_millis(200);

/// The handshakes that may be under way at once, from 1 to 128. Clones share the budget.
///
/// Only answered handshakes change the limit. It grows while they are quick, and shrinks when they are slow.
#[derive(Debug, Clone, Default)]
pub struct HandshakeBudget(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    state: Mutex<State>,
    changed: Notify,
    /// Held by the dial that is next. The others wait for it in the order of their arrival.
    queue: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct State {
    limit: usize,
    is_narrow: bool,
    /// The peer of the last connection, if that was delayed.
    delayed: Option<PeerId>,
    /// The number and the start of each turn, the oldest first.
    turns: VecDeque<(u64, Instant)>,
    last_number: u64,
    usual: RoundTrip,
    /// When the last [`MOST`] handshakes were answered.
    answers: VecDeque<Instant>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            limit: FIRST,
            is_narrow: false,
            delayed: None,
            turns: VecDeque::new(),
            last_number: 0,
            usual: RoundTrip::default(),
            answers: VecDeque::new(),
        }
    }
}

impl State {
    const fn limit(&self) -> usize {
        if self.is_narrow { 1 } else { self.limit }
    }

    fn next_expiry(&self) -> Option<Instant> {
        let length = self.usual.get().map_or(FIRST_TURN, |usual| (2 * usual).clamp(SHORTEST_TURN, LONGEST_TURN));
        self.turns.front().map(|(_, begun)| *begun + length)
    }

    fn end_of_first_pause(&self) -> Option<Instant> {
        let (_, begun) = self.turns.back().filter(|_| self.usual.get().is_none())?;
        Some(*begun + FIRST_PAUSE).filter(|end| Instant::now() < *end)
    }

    fn in_use(&mut self) -> usize {
        while self.next_expiry().is_some_and(|expiry| expiry <= Instant::now()) {
            self.turns.pop_front();
        }
        self.turns.len()
    }
}

impl HandshakeBudget {
    /// The current limit.
    pub fn limit(&self) -> usize {
        self.0.state.lock().limit()
    }

    /// The turns that have neither ended nor expired.
    pub fn in_use(&self) -> usize {
        self.0.state.lock().in_use()
    }

    /// How long the last answered handshakes took, or zero if that is not known.
    pub fn usual_time(&self) -> Duration {
        self.0.state.lock().usual.get().unwrap_or_default()
    }

    /// When the last handshake was answered.
    pub fn last_answer(&self) -> Option<Instant> {
        self.0.state.lock().answers.back().copied()
    }

    /// Whether a slow handshake has been answered a moment ago, so that its connection is probably still being set up.
    pub fn has_just_had_slow_answer(&self) -> bool {
        let is_recent = |at: Instant| at.elapsed() < LONGEST_TURN;
        self.usual_time() > FIRST_PAUSE && self.last_answer().is_some_and(is_recent)
    }

    /// Whether the last answered handshakes were slow enough to shrink the limit.
    pub fn is_strained(&self) -> bool {
        self.usual_time() > TARGET
    }

    /// How long a dial may be silent before another address or transport is tried too. `least` suits a fast link.
    pub fn head_start(&self, least: Duration) -> Duration {
        least.max(LONGEST_TURN.min(2 * self.usual_time()))
    }

    /// Takes a turn at once, even beyond the limit.
    pub fn take(&self) -> HandshakeTurn {
        let mut state = self.0.state.lock();
        state.last_number += 1;

        let number = state.last_number;
        state.turns.push_back((number, Instant::now()));
        HandshakeTurn { budget: self.clone(), number }
    }

    /// Waits for a turn within the limit. Dropping the future gives up its place in the queue.
    pub async fn turn(&self) -> HandshakeTurn {
        let _next = self.0.queue.lock().await;
        self.room().await;
        self.take()
    }

    async fn room(&self) {
        loop {
            // Created before the check, so that no notification is missed.
            let changed = pin!(self.0.changed.notified());
            let expiry = {
                let mut state = self.0.state.lock();
                let is_full = state.in_use() >= state.limit();
                state.next_expiry().filter(|_| is_full).or_else(|| state.end_of_first_pause())
            };

            let Some(expiry) = expiry else { return };
            let _expired = timeout_at(expiry, changed).await;
        }
    }

    /// Records that a handshake has just been answered, `took` after its first packet.
    pub fn answered(&self, took: Duration) {
        let now = Instant::now();
        let mut state = self.0.state.lock();
        if state.usual.get().is_none() && took > FIRST_PAUSE {
            state.limit = state.limit.min(LEAST);
        }
        state.usual.measured(took);
        if state.answers.len() == MOST {
            state.answers.pop_front();
        }
        state.answers.push_back(now);

        // Many slow answers at once come from far or thin peers, and show that this node's own link has room.
        let meanwhile = state.answers.iter().filter(|at| now.duration_since(**at) <= took).count();
        let possible = (meanwhile as f64 * TARGET.div_duration_f64(took)) as usize;

        // A single answer can mislead: a shaped link lets a short burst through at full speed.
        let limit = state.limit;
        let allowed = if took <= TARGET { limit..=2 * limit } else { limit / 2..=limit };
        state.limit = possible.clamp(*allowed.start(), *allowed.end()).clamp(LEAST, MOST);

        drop(state);
        self.0.changed.notify_waiters();
    }

    /// Records whether a new connection has needed more time than its distance explains.
    ///
    /// That may be the peer's own trouble. So the budget narrows only if the connection before it, to another peer, was
    /// delayed too, or if this node `is_alone` with that peer.
    pub fn connected(&self, peer: PeerId, is_delayed: bool, is_alone: bool) {
        let mut state = self.0.state.lock();
        let before = std::mem::replace(&mut state.delayed, is_delayed.then_some(peer));

        state.is_narrow |= is_delayed && (is_alone || before.is_some_and(|other| other != peer));
    }

    /// Whether only one handshake is allowed at a time, because the link is thin.
    pub fn is_narrow(&self) -> bool {
        self.0.state.lock().is_narrow
    }

    /// Records whether the link has delayed a burst.
    pub fn tested(&self, is_thin: bool) {
        let mut state = self.0.state.lock();
        (state.is_narrow, state.delayed) = (is_thin, None);

        drop(state);
        self.0.changed.notify_waiters();
    }

    /// Forgets that the link was fast. A node that has lost its network may come back on another one.
    pub fn restart(&self) {
        let mut state = self.0.state.lock();
        state.limit = state.limit.min(FIRST);
        state.usual = RoundTrip::default();
    }
}

/// One handshake's part of a [`HandshakeBudget`], until it is dropped or expires.
#[derive(Debug)]
pub struct HandshakeTurn {
    budget: HandshakeBudget,
    number: u64,
}

impl Drop for HandshakeTurn {
    fn drop(&mut self) {
        self.budget.0.state.lock().turns.retain(|(number, _)| *number != self.number);
        self.budget.0.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Starts as many handshakes as the budget allows. `took` gives their time from their number.
    async fn round(budget: &HandshakeBudget, took: impl Fn(u32) -> Duration) {
        let count = budget.limit() as u32;
        sleep(took(count)).await;
        (0..count).for_each(|_| budget.answered(took(count)));
        sleep(Duration::from_millis(1)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_follows_the_link() {
        let budget = HandshakeBudget::default();
        round(&budget, |_| Duration::from_millis(5)).await;
        round(&budget, |_| Duration::from_millis(5)).await;
        assert_eq!(budget.limit(), MOST);

        round(&budget, |_| Duration::from_secs(3)).await;
        for _ in 0..5 {
            round(&budget, |count| count * Duration::from_millis(400)).await;
            assert!(budget.limit() <= FIRST, "{}", budget.limit());
        }
    }

    #[test]
    fn only_delays_towards_two_peers_in_a_row_narrow_the_budget() {
        let [slow, other] = [1, 2].map(|key| PeerId::from_public_key([key; 32]));
        let budget = HandshakeBudget::default();

        for (peer, is_delayed) in [(slow, true), (slow, true), (other, false), (other, true)] {
            budget.connected(peer, is_delayed, false);
            assert_eq!(budget.limit(), FIRST);
        }

        budget.connected(slow, true, false);
        assert_eq!(budget.limit(), 1);
        budget.tested(false);
        assert_eq!(budget.limit(), FIRST);

        budget.connected(slow, true, true);
        assert_eq!(budget.limit(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn far_peers_do_not_keep_the_limit_low() {
        let budget = HandshakeBudget::default();
        for _ in 0..6 {
            round(&budget, |_| Duration::from_millis(600)).await;
        }
        assert_eq!(budget.limit(), MOST);
    }

    #[tokio::test(start_paused = true)]
    async fn dead_addresses_delay_a_dial_for_one_turn_and_do_not_shrink_the_limit() {
        let budget = HandshakeBudget::default();
        let start = Instant::now();
        let mut dead: Vec<_> = (0..FIRST).map(|_| budget.take()).collect();

        dead.pop();
        dead.push(budget.turn().await);
        assert_eq!(start.elapsed(), FIRST_PAUSE);

        let _live = budget.turn().await;
        assert_eq!(start.elapsed(), FIRST_TURN);
        assert_eq!(budget.limit(), FIRST);
    }
}
