use std::time::{Duration, Instant};

use crate::choice::{BreakerConfig, BreakerState, Pick};

/// How a finished call counts for the breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Success,
    Failure,
    NetworkFailure,
    Timeout,
    /// The instance is reachable but rejected the call as overloaded.
    Declined,
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Closed,
    Open { until: Instant },
    HalfOpen { passed: u32, probing: bool },
}

/// A circuit breaker: stops calls to an instance that keeps failing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Breaker {
    pub(crate) state: State,
    failures: u32,
    network: u32,
    timeouts: u32,
    /// How often it has opened since it was last closed. Each time doubles the wait.
    pub(crate) opened: u32,
    /// Whether it is open because the instance cannot be reached.
    pub(crate) unreachable: bool,
}

impl Breaker {
    pub(crate) const fn new() -> Self {
        Self { state: State::Closed, failures: 0, network: 0, timeouts: 0, opened: 0, unreachable: false }
    }

    /// Starts allowing probes. A probe may run for minutes, so the calls that nobody else can take do not wait for it.
    pub(crate) const fn half_open(&mut self) {
        self.unreachable = false;
        self.state = State::HalfOpen { passed: 0, probing: false };
    }

    /// Records that a probe was sent.
    pub(crate) const fn probe(&mut self) {
        if let State::HalfOpen { probing, .. } = &mut self.state {
            *probing = true;
        }
    }

    /// Records a finished call.
    pub(crate) fn ended(&mut self, verdict: Verdict, pick: &Pick, config: &BreakerConfig, now: Instant) {
        match self.state {
            State::Closed => self.ended_closed(verdict, config, now),
            State::HalfOpen { passed, .. } if pick.probe => self.ended_probe(verdict, passed, config, now),
            _ if pick.forced && verdict == Verdict::Success => *self = Self::new(),
            State::Open { .. } if pick.forced && verdict == Verdict::NetworkFailure => self.unreachable = true,
            // The call was sent before the breaker opened, or has failed as expected.
            State::Open { .. } | State::HalfOpen { .. } => {}
        }
    }

    fn ended_closed(&mut self, verdict: Verdict, config: &BreakerConfig, now: Instant) {
        match verdict {
            Verdict::Nothing | Verdict::Declined => return,
            Verdict::Success => {
                *self = Self::new();
                return;
            }
            Verdict::Failure => {}
            Verdict::NetworkFailure => self.network = self.network.saturating_add(1),
            Verdict::Timeout => self.timeouts = self.timeouts.saturating_add(1),
        }
        self.failures = self.failures.saturating_add(1);
        let reached = |count: u32, allowed: u32| count >= allowed.max(1);
        if reached(self.failures, config.failures)
            || reached(self.network, config.network_failures)
            || reached(self.timeouts, config.timeouts)
        {
            self.open(verdict, config, now);
        }
    }

    fn ended_probe(&mut self, verdict: Verdict, passed: u32, config: &BreakerConfig, now: Instant) {
        match verdict {
            Verdict::Nothing => self.state = State::HalfOpen { passed, probing: false },
            Verdict::Success | Verdict::Declined if passed + 1 >= config.probes.max(1) => *self = Self::new(),
            Verdict::Success | Verdict::Declined => {
                self.state = State::HalfOpen { passed: passed + 1, probing: false };
            }
            Verdict::Failure | Verdict::NetworkFailure | Verdict::Timeout => self.open(verdict, config, now),
        }
    }

    fn open(&mut self, verdict: Verdict, config: &BreakerConfig, now: Instant) {
        let factor = 1_u32.checked_shl(self.opened).unwrap_or(u32::MAX);
        let wait = config.open.saturating_mul(factor).min(config.max_open);
        // Fall back to an hour on overflow.
        let until = now.checked_add(wait).unwrap_or_else(|| now + Duration::from_secs(3_600));
        let opened = self.opened.saturating_add(1);
        let unreachable = verdict == Verdict::NetworkFailure;
        *self = Self { state: State::Open { until }, opened, unreachable, ..Self::new() };
    }

    pub(crate) fn view(&self, now: Instant) -> BreakerState {
        match self.state {
            State::Closed => BreakerState::Closed,
            State::Open { until } if until > now => BreakerState::Open { left: until.saturating_duration_since(now) },
            State::Open { .. } | State::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }

    /// The kind of call that may be sent now, if any.
    pub(crate) fn permit(&self, now: Instant) -> Option<Permit> {
        match self.state {
            State::Closed => Some(Permit::Call),
            State::Open { until } => (until <= now).then_some(Permit::Probe),
            State::HalfOpen { probing, .. } => (!probing).then_some(Permit::Probe),
        }
    }
}

/// What a breaker lets through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    Call,
    Probe,
}
