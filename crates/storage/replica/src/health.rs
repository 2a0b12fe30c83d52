//! The health of the realm's store, as any node can tell it.

use sinew_observe::api::{MajoritySite, Store};
use sinew_store::Space;

use crate::consensus::lag::CAUGHT_UP;
use crate::error::LogError;
use crate::hold::Hold;
use crate::notice::{Counts, DiskFault};
use crate::shared::Shared;
use crate::status::{ReplicaStatus, Status};

#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    pub(crate) counts: Counts,
    pub(crate) has_leader: bool,
    problem: Option<String>,
    /// What is damaged in this node's replica, while that still runs.
    damage: Option<String>,
    disks: Vec<(String, DiskFault)>,
    /// The nodes of a second log.
    losers: Option<String>,
    /// `None` without a replica.
    free_bytes: Option<u64>,
    /// Whether this node is retired.
    is_retired: bool,
}

impl StoreHealth {
    /// `None` if the realm has no store and nothing is against creating one, or if its leader may be of a release that
    /// sends no notices.
    pub(crate) fn of(shared: &Shared) -> Option<Self> {
        let verdict = shared.verdict();
        let tags = shared.tags();
        let up = || verdict.replicas.iter().map(|(peer, _)| peer).filter(|peer| peer.up);
        // For a moment after its death, the last leader's counts are there too. They know of no failure.
        let announced = up().filter_map(|peer| tags.notice_of(peer)?.counts).max_by_key(|counts| counts.behind);

        let mut health = match (shared.status(), announced, &verdict.last_on) {
            (Some(status), ..) => Self::of_replica(shared, status),
            (None, Some(counts), _) => Self::of_leader(counts),
            (None, None, Some(nodes)) => Self::unavailable(&LogError::all_down(nodes)),
            _ if up().next().is_none() => Self::unavailable(&LogError::unavailable(Hold::find(shared)?)),
            _ if up().any(|peer| tags.notice_of(peer).is_none()) => return None,
            _ => Self::unavailable(&LogError::no_leader()),
        };
        health.disks.extend(up().filter_map(|peer| Some((peer.name.clone(), tags.notice_of(peer)?.disk?))));
        health.losers = verdict.losers.clone();
        health.is_retired = shared.retired.is_set();
        Some(health)
    }

    fn of_replica(shared: &Shared, status: Status) -> Self {
        let count = |test: fn(&ReplicaStatus) -> bool| status.replicas.iter().filter(|it| test(it)).count() as u8;
        let counts = Counts {
            may_fail: status.may_fail,
            copies: status.replicas.len() as u8,
            behind: count(is_behind),
            missing: shared.members().missing() as u8,
            differ: count(|replica| replica.differs),
            full: 0,
            format: status.format,
            jump: status.unconfirmed_ms > 0,
        };

        // The leader may hear of a full disk before that node's notice arrives.
        let full = status.replicas.iter().filter(|replica| replica.up && replica.full);
        let own = shared.notice().and_then(|notice| notice.disk).map(|fault| (shared.config.name.clone(), fault));
        let damage = shared.damage.lock().clone();
        Self {
            counts,
            damage: damage.filter(|_| shared.running().is_ok()),
            has_leader: status.leader.is_some(),
            disks: full.map(|replica| (replica.name.clone(), DiskFault::Full)).chain(own).collect(),
            losers: None,
            is_retired: false,
            free_bytes: Some(free_bytes(shared, &status)),
            problem: status.problem,
        }
    }

    fn of_leader(counts: Counts) -> Self {
        let problem = if counts.differ > 0 {
            Some("the replicas have different histories")
        } else {
            counts.may_fail.is_none().then_some("no majority of the replicas can write")
        };
        Self { counts, has_leader: true, problem: problem.map(str::to_owned), ..Self::default() }
    }

    fn unavailable(cause: &LogError) -> Self {
        Self { problem: Some(cause.to_string()), ..Self::default() }
    }

    const fn is_writable(&self) -> bool {
        self.has_leader && self.counts.may_fail.is_some()
    }

    fn disks(&self, fault: DiskFault) -> Vec<String> {
        let mut names: Vec<_> = self.disks.iter().filter(|disk| disk.1 == fault).map(|disk| disk.0.clone()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The field `store` of the health reports.
    pub(crate) fn fact(self, majority_site: Option<MajoritySite>) -> Store {
        Store {
            has_leader: self.has_leader,
            writable: Some(self.is_writable()),
            may_fail: self.counts.may_fail,
            format: self.counts.format,
            replicas: Some(self.counts.copies.into()),
            replicas_behind: Some(self.counts.behind.into()),
            replicas_missing: Some(self.counts.missing.into()),
            replicas_differing: Some(self.counts.differ.into()),
            low_disks: self.disks(DiskFault::Low),
            full_disks: self.disks(DiskFault::Full),
            stalled_disks: self.disks(DiskFault::Stalled),
            full_streams: Some(self.counts.full.into()),
            time_unconfirmed: self.counts.jump,
            problem: self.problem,
            damage: self.damage,
            second_log_on: self.losers,
            majority_site,
            free_bytes: self.free_bytes,
            retired: self.is_retired,
        }
    }

    /// All are 0 in a realm without a store.
    pub(crate) fn readings(shared: &Shared) -> Vec<(&'static str, u64)> {
        let health = Self::of(shared);
        let is_unavailable = health.as_ref().is_some_and(|health| !health.is_writable());
        let health = health.unwrap_or_default();
        vec![
            ("unavailable", is_unavailable.into()),
            ("replicas", health.counts.copies.into()),
            ("replicas_missing", health.counts.missing.into()),
            ("low_disks", health.disks(DiskFault::Low).len() as u64),
            ("full_disks", health.disks(DiskFault::Full).len() as u64),
            ("stalled_disks", health.disks(DiskFault::Stalled).len() as u64),
            ("time_unconfirmed", health.counts.jump.into()),
            ("second_log", health.losers.is_some().into()),
        ]
    }
}

/// Whether it is down, cannot write or has not caught up.
pub(crate) const fn is_behind(replica: &ReplicaStatus) -> bool {
    !replica.up || replica.full || replica.stalled || replica.lagging || replica.behind > CAUGHT_UP
}

pub(crate) fn free_bytes(shared: &Shared, status: &Status) -> u64 {
    let own = shared.config.node.to_string();
    status.replicas.iter().find(|replica| replica.node == own).map_or(0, |replica| replica.free_bytes)
}

/// What is wrong with the disk of this node's replica. It is low with less than a fifth more than its reserve.
pub(crate) fn own_disk(shared: &Shared) -> Option<DiskFault> {
    if shared.running().is_ok() && shared.overview.lock().is_stalled(shared.config.node) {
        return Some(DiskFault::Stalled);
    }

    let space = shared.space()?;
    let soon = Space { free: space.free / 6 * 5, ..space };
    if space.is_low() { Some(DiskFault::Full) } else { soon.is_low().then_some(DiskFault::Low) }
}
