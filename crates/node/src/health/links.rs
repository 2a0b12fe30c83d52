use std::time::{Duration, Instant};

use sinew_observe::{Check, Health, Metrics, Scope};
use sinew_peers::{Blocked, Mesh};

/// How long dialling may fail. Longer than failure detection takes, so that dead nodes don't count.
const GRACE_PERIOD: Duration = Duration::from_secs(12);

/// Checks that links can be opened to the nodes with pending traffic.
#[derive(Debug)]
pub(super) struct LinkCheck {
    mesh: Mesh,
    metrics: Metrics,
    check: Check,
}

impl LinkCheck {
    pub(super) fn new(health: &Health, mesh: Mesh, metrics: Metrics) -> Self {
        Self { mesh, metrics, check: health.check("links to other nodes", Scope::Ready) }
    }

    pub(super) fn evaluate(&mut self, now: Instant) {
        let up = usize::try_from(self.metrics.pool_links.get()).unwrap_or(0);
        self.check.report(evaluate(&self.mesh.blocked(), up, now));
    }
}

/// Fails if at least half of the needed links can't be opened. Fewer failures point to a fault in the other nodes,
/// which should not make this one unready.
fn evaluate(blocked: &[Blocked], up: usize, now: Instant) -> Result<(), String> {
    let mut lasting = blocked.iter().filter(|one| now.saturating_duration_since(one.since) >= GRACE_PERIOD);
    let count = lasting.clone().count();
    match lasting.next() {
        Some(first) if count >= up => {
            let more = if count > 1 { format!("; nor to {} more", count - 1) } else { String::new() };
            Err(format!("no link to {} comes up, though there is work for it: {}{more}", first.peer, first.reason))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use sinew_wire::PeerId;

    use super::*;

    #[test]
    fn a_node_that_reaches_less_than_half_of_those_it_needs_is_not_ready() {
        let since = Instant::now();
        let blocked = |key| Blocked { peer: PeerId::from_public_key([key; 32]), since, reason: "refused".to_owned() };
        let (later, one, two) = (since + GRACE_PERIOD, [blocked(1)], [blocked(1), blocked(2)]);
        let peer = one[0].peer;
        assert_eq!(evaluate(&one, 0, later - Duration::from_millis(1)), Ok(()), "it may be gone");
        let problem = format!("no link to {peer} comes up, though there is work for it: refused");
        assert_eq!(evaluate(&one, 0, later), Err(problem.clone()));
        assert_eq!(evaluate(&two, 2, later), Err(format!("{problem}; nor to 1 more")));
        assert_eq!(evaluate(&two, 3, later), Ok(()));
        assert_eq!(evaluate(&[], 0, later), Ok(()));
    }
}
