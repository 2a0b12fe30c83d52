//! Providers that fail, beside others that may.

use std::time::{Duration, Instant};

use sinew_services::choice::{BalanceConfig, Balancer, BreakerState, Candidate, Choice, InstanceId, Outcome, Pick};
use sinew_wire::call::Strategy;
use sinew_wire::{PeerId, ProviderHealth};

const GOOD: Outcome = Outcome::Success { latency: Duration::from_millis(5), load: 1, health: ProviderHealth::Good };
const ERROR: Outcome = Outcome::Error { latency: Duration::from_micros(50), load: 1, health: ProviderHealth::Good };

/// Three providers, of which the first is local.
struct Three {
    balancer: Balancer,
    strategy: Strategy,
    now: Instant,
    pause: Duration,
}

impl Three {
    fn new(strategy: Strategy, pause: Duration) -> Self {
        let now = Instant::now();
        let node = PeerId::from_public_key([1; 32]);
        let mut balancer = Balancer::new(BalanceConfig::default(), 7);
        balancer.set(&[0, 1, 2].map(|id| Candidate { local: id == 0, ..Candidate::new(InstanceId { node, id }) }), now);

        Self { balancer, strategy, now, pause }
    }

    fn start(&mut self) -> Pick {
        self.now += self.pause;
        let how = Choice { strategy: self.strategy, key: b"key" };
        let pick = self.balancer.choose(how, &[], self.now).expect("no call is refused");
        self.balancer.started(&pick, self.now);
        pick
    }

    /// How many of 1,000 calls each provider gets.
    fn shares(&mut self, outcomes: [Outcome; 3]) -> [usize; 3] {
        let mut shares = [0; 3];
        for _ in 0..1_000 {
            let pick = self.start();
            shares[pick.id.id as usize] += 1;
            self.balancer.finished(&pick, outcomes[pick.id.id as usize], self.now);
        }
        shares
    }
}

#[test]
fn a_local_provider_that_fails_fast_loses_its_share_until_it_recovers() {
    for strategy in [Strategy::Balanced, Strategy::Fastest, Strategy::RoundRobin] {
        for pause in [Duration::from_millis(10), Duration::from_secs(600)] {
            let mut three = Three::new(strategy, pause);
            let shares = three.shares([ERROR, GOOD, GOOD]);
            assert!(shares[0] < 50, "{strategy:?}, {pause:?}: {shares:?}");

            let shares = three.shares([GOOD, ERROR, ERROR]);
            assert!(shares[0] > 750, "{strategy:?}, {pause:?}: {shares:?}");
        }
    }
}

#[test]
fn errors_that_all_providers_give_count_against_none() {
    let mut three = Three::new(Strategy::Balanced, Duration::from_millis(100));
    let shares = three.shares([ERROR; 3]);
    assert!(shares[0] > 850, "{shares:?}");

    let shares = three.shares([ERROR, ERROR, GOOD]);
    assert!(shares[2] > 800, "the first to recover is found: {shares:?}");
}

#[test]
fn errors_move_no_sticky_key() {
    assert!(Three::new(Strategy::Sticky, Duration::from_millis(100)).shares([ERROR; 3]).contains(&1_000));
}

#[test]
fn timeouts_and_panics_everywhere_lock_nobody_out() {
    for outcome in [Outcome::Timeout, Outcome::Failure] {
        let mut three = Three::new(Strategy::Balanced, Duration::ZERO);
        three.shares([outcome; 3]);
        assert_eq!(three.balancer.choose_all(three.now).count(), 3);

        let shares = three.shares([outcome, outcome, GOOD]);
        assert!(shares[2] >= 998, "{shares:?}");
    }
}

#[test]
fn streams_close_a_breaker_before_they_end() {
    let mut three = Three::new(Strategy::Balanced, Duration::ZERO);
    three.shares([Outcome::Timeout; 3]);
    three.now += Duration::from_secs(1);

    for _ in 0..6 {
        let pick = three.start();
        assert!(pick.probe);
        three.balancer.streaming(&pick, Duration::ZERO, three.now);
    }
    assert!(three.balancer.snapshot(three.now).iter().all(|view| view.breaker == BreakerState::Closed));
}
