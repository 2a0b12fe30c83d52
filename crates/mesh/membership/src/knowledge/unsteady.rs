//! Members that keep failing their probes, and yet stay up.
//!
//! A link that works for a second now and then carries enough signs of life, but the member's news may not get through.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

/// Suspicions with shorter gaps count as one episode. The delayed news also has this long to arrive after the last.
const CALM: Duration = Duration::from_secs(10);

/// A member that has crashed is declared down sooner, and a refuted suspicion has delayed little.
const LONG: Duration = Duration::from_secs(12);

#[derive(Debug)]
struct Episode {
    first: Instant,
    last: Instant,
    /// The member's services. `None` until the episode has become long.
    services: Option<BTreeSet<String>>,
}

/// Has at most one entry for each member.
#[derive(Debug, Default)]
pub(super) struct Unsteady(BTreeMap<PeerId, Episode>);

impl Unsteady {
    /// Returns whether the member has become unsteady with this suspicion.
    pub(super) fn suspected(
        &mut self,
        peer: PeerId,
        services: impl FnOnce() -> BTreeSet<String>,
        now: Instant,
    ) -> bool {
        self.0.retain(|_, episode| now < episode.last + CALM);

        let episode = self.0.entry(peer).or_insert(Episode { first: now, last: now, services: None });
        episode.last = now;
        now >= episode.first + LONG && episode.services.replace(services()).is_none()
    }

    /// The unsteady members, with their services.
    pub(super) fn members(&self, now: Instant) -> impl Iterator<Item = (&PeerId, &BTreeSet<String>)> {
        let current = self.0.iter().filter(move |(_, episode)| now < episode.last + CALM);
        current.filter_map(|(peer, episode)| Some((peer, episode.services.as_ref()?)))
    }
}
