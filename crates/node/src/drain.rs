use std::time::{Duration, Instant};

/// Maximum time reserved for each later step of a drain.
const RESERVE: Duration = Duration::from_secs(2);

/// Divides the drain timeout among the steps. Each step may use the remaining time minus a reserve for later steps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DrainBudget {
    total: Duration,
    begun: Instant,
}

/// The steps, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Open calls finish.
    Calls,
    /// Queued messages are delivered to clients.
    Clients,
    /// Queued messages are forwarded to other nodes.
    Links,
}

impl DrainBudget {
    pub(crate) const fn new(total: Duration, begun: Instant) -> Self {
        Self { total, begun }
    }

    /// How long a step that begins now may take.
    pub(crate) fn left(&self, step: Step, now: Instant) -> Duration {
        let later = match step {
            Step::Calls => 2,
            Step::Clients => 1,
            Step::Links => 0,
        };
        let kept = (self.total / 5).min(RESERVE) * later;
        self.total.saturating_sub(kept).saturating_sub(now.saturating_duration_since(self.begun))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STEPS: [Step; 3] = [Step::Calls, Step::Clients, Step::Links];

    #[test]
    fn a_step_may_use_what_the_ones_before_it_left() {
        let begun = Instant::now();
        let budget = DrainBudget::new(Duration::from_secs(8), begun);
        let left = |step, millis| budget.left(step, begun + Duration::from_millis(millis)).as_millis();
        assert_eq!((left(Step::Calls, 0), left(Step::Clients, 0), left(Step::Links, 0)), (4_800, 6_400, 8_000));
        assert_eq!((left(Step::Clients, 4_800), left(Step::Links, 6_400)), (1_600, 1_600));
        assert_eq!(DrainBudget::new(Duration::from_secs(60), begun).left(Step::Calls, begun), Duration::from_secs(56));
    }

    proptest! {
        #[test]
        fn all_steps_together_take_the_total_at_most_and_each_gets_some(
            total in 1_u64..3_600_000,
            // How much of its time each step uses, in percent.
            used in [0_u32..=100, 0..=100, 0..=100],
        ) {
            let (begun, total) = (Instant::now(), Duration::from_millis(total));
            let budget = DrainBudget::new(total, begun);
            let mut now = begun;
            for (step, percent) in STEPS.into_iter().zip(used) {
                let left = budget.left(step, now);
                prop_assert!(left >= (total / 5).min(RESERVE) - Duration::from_nanos(10), "{step:?} gets {left:?}");
                now += left * percent / 100;
            }
            prop_assert!(now - begun <= total);
        }
    }
}
