//! Tells pub/sub which nodes get copies, and decides when to repair each neighbour.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use sinew_peers::{Mesh, Tag};
use sinew_pubsub::{PubSub, Replicas};
use sinew_wire::PeerId;
use tokio::time::{MissedTickBehavior, interval};

/// How often a node compares its values with those of one neighbour.
const ROUND: Duration = Duration::from_secs(10);

/// The periodic repairs of one node send this many bytes a second at most, on average over [`SEND_AHEAD`]. A node with
/// lower limits always differs, and would otherwise be sent all values in every round.
const SEND_RATE: u64 = 256 << 10;
const SEND_AHEAD: Duration = Duration::from_secs(3_600);

/// For how long a node has the flag [`Tag::RetainedFull`] after it has refused a copy.
const FULL_FOR: Duration = Duration::from_secs(600);

pub(super) struct Neighbours {
    mesh: Mesh,
    pubsub: PubSub,
    /// Sorted, so that each gets its turn.
    all: Vec<PeerId>,
    turn: usize,
    /// For each member, when the bytes that it was sent are paid off.
    paid_at: HashMap<PeerId, Instant>,
    refused: u64,
    full_until: Option<Instant>,
}

impl Neighbours {
    pub(super) fn new(mesh: Mesh, pubsub: PubSub) -> Self {
        Self {
            mesh,
            pubsub,
            all: Vec::new(),
            turn: rand::random::<u16>().into(),
            paid_at: HashMap::new(),
            refused: 0,
            full_until: None,
        }
    }

    /// Repairs each neighbour that is new or has returned, and one more neighbour in every round.
    pub(super) async fn run(mut self) {
        let mut members_changed = self.mesh.members_changed();
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            self.update();

            tokio::select! {
                Ok(()) = members_changed.changed() => {}
                _ = rounds.tick() => {
                    self.announce_fullness();
                    self.repair_next();
                }
            }
        }
    }

    fn update(&mut self) {
        let members = self.mesh.members_by_age();
        let neighbours = self.mesh.neighbours_up_to(Tag::RetainedFull);

        // The member that has been running longest is the likeliest to stay.
        let closing: HashSet<_> =
            self.mesh.tagged(Tag::RetainedClosing).into_iter().map(|member| member.peer).collect();
        let heirs = members.iter().copied().filter(|peer| !closing.contains(peer)).collect();

        let replicas = Replicas { members, neighbours, heirs };
        let joined = self.pubsub.set_replicas(&replicas, Instant::now());

        self.all = replicas.neighbours.unwrap_or(replicas.members);
        self.all.sort_unstable();

        for peer in joined {
            self.repair(peer, true);
        }
    }

    fn repair_next(&mut self) {
        let now = Instant::now();
        self.paid_at.retain(|_, at| *at > now);
        self.turn += 1;

        let Some(&peer) = self.all.get(self.turn % self.all.len().max(1)) else { return };
        if self.paid_at.get(&peer).is_none_or(|at| *at < now + SEND_AHEAD) {
            self.repair(peer, false);
        }
    }

    fn repair(&mut self, peer: PeerId, with_recent: bool) {
        // A realm without persistent values opens no links for them.
        if self.pubsub.retained_stats().record_bytes == 0 {
            return;
        }

        let bytes = self.pubsub.offer_retained_repair(peer, with_recent, Instant::now());
        *self.paid_at.entry(peer).or_insert_with(Instant::now) += Duration::from_millis(bytes * 1_000 / SEND_RATE);
    }

    fn announce_fullness(&mut self) {
        let now = Instant::now();

        // A node that refuses only its own clients still has headroom for copies. If such nodes were bypassed, a realm
        // at its limit would connect every node to every other.
        let refused = self.pubsub.retained_stats().refused_copies;
        let has_refused = std::mem::replace(&mut self.refused, refused) < refused;

        if has_refused && self.mesh.is_large() && self.full_until.replace(now + FULL_FOR).is_none() {
            self.mesh.set_flag(Tag::RetainedFull, true);
        } else if self.full_until.take_if(|until| *until <= now).is_some() {
            self.mesh.set_flag(Tag::RetainedFull, false);
        }
    }
}
