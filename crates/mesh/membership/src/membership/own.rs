//! This node's own record and published state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::member::identity;
use crate::packet::SwimId;
use crate::published::Published;
use crate::record::{Draft, ListRoom, MAX_COUNT};
use crate::{MAX_RECORD, MAX_REGION, MembershipConfig, NodeInfo, Record, Signer};

/// Minimum time between two refutations, so that false claims of this node's death cannot keep it busy.
const RENEWAL_GAP: Duration = Duration::from_millis(250);

/// A record that is signed this long after the join is no news of the join any more.
pub(super) const JOIN_TIME: Duration = Duration::from_secs(30);

/// The lifetime that a record states. The encoding requires one, but no node lets a record expire.
const LIFETIME: Duration = Duration::from_secs(600);

/// This node: its record, and what it publishes.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub(super) info: NodeInfo,
    pub(super) life: u32,
    seq: u64,
    pub(super) left: bool,
    pub(super) published: Published,
    record: Arc<Record>,
    /// When a member first answered. A node that is short of CPU may need minutes for that.
    pub(super) joined_at: Option<Instant>,
    signed_at: Instant,
    addresses_changed: bool,
    /// Nothing depends on the news of this node yet.
    is_patient: bool,
    /// Records have the digest of a state that they can't carry whole.
    has_digests: bool,
    pub(super) renewed_at: Option<Instant>,
    pub(super) superseded_at: Option<Instant>,
}

impl LocalNode {
    pub(super) fn new(config: &MembershipConfig, info: NodeInfo, signer: &dyn Signer, now: Instant) -> Self {
        let info = NodeInfo {
            epoch: info.epoch.min(MAX_COUNT / 2),
            data: fitting(info.data, ListRoom::DATA),
            mesh: fitting(info.mesh, ListRoom::MESH),
            region: if info.region.len() > MAX_REGION { String::new() } else { info.region },
            ..info
        };
        let published = Published::default();
        let record = Draft { can_wait: config.can_wait, ..draft(config, &info, &published, 1, 0, false) }.sign(signer);
        Self {
            info,
            life: 0,
            seq: 1,
            left: false,
            published,
            record,
            joined_at: None,
            signed_at: now,
            addresses_changed: false,
            is_patient: config.can_wait,
            has_digests: false,
            renewed_at: None,
            superseded_at: None,
        }
    }

    pub(super) const fn record(&self) -> &Arc<Record> {
        &self.record
    }

    pub(super) fn identity(&self) -> SwimId {
        SwimId { life: self.life, ..identity(&self.record) }
    }

    /// Whether something has changed since the record was signed.
    pub(super) fn is_dirty(&self) -> bool {
        self.addresses_changed || self.record.version != self.published.version()
    }

    /// Returns whether the current record lacks a digest that it should have now.
    pub(super) fn set_digests(&mut self, wanted: bool) -> bool {
        !std::mem::replace(&mut self.has_digests, wanted) && wanted && self.record.base > 0
    }

    /// Whether a record that is signed now can wait. A refutation and a goodbye never do.
    pub(super) fn can_wait(&self, now: Instant) -> bool {
        self.is_patient && self.life == 0 && !self.left && self.joined_at.is_none_or(|at| now < at + JOIN_TIME)
    }

    /// No later record can wait. Returns for how long the current one has been on its way.
    pub(super) fn stop_waiting(&mut self, now: Instant) -> Duration {
        self.is_patient = false;
        now.saturating_duration_since(self.signed_at.max(self.joined_at.unwrap_or(now)))
    }

    /// Returns whether the addresses changed.
    pub(super) fn set_addresses(&mut self, data: Vec<String>, mesh: Vec<String>) -> bool {
        let (data, mesh) = (fitting(data, ListRoom::DATA), fitting(mesh, ListRoom::MESH));
        if self.info.data == data && self.info.mesh == mesh {
            return false;
        }
        (self.info.data, self.info.mesh, self.addresses_changed) = (data, mesh, true);
        true
    }

    /// Whether [`RENEWAL_GAP`] has passed since the last refutation.
    pub(super) fn may_renew(&self, now: Instant) -> bool {
        self.renewed_at.is_none_or(|at| now.saturating_duration_since(at) >= RENEWAL_GAP)
    }

    /// Signs a new record and returns the previous one.
    pub(super) fn sign(&mut self, config: &MembershipConfig, signer: &dyn Signer, now: Instant) -> Arc<Record> {
        self.seq += 1;
        self.addresses_changed = false;
        self.signed_at = now;

        let mut draft = draft(config, &self.info, &self.published, self.seq, self.life, self.left);
        draft.can_wait = self.can_wait(now);
        if self.has_digests && draft.base > 0 {
            draft.digest = self.published.digest();
        }

        let record = draft.sign(signer);
        std::mem::replace(&mut self.record, record)
    }
}

fn draft<'a>(
    config: &'a MembershipConfig,
    info: &'a NodeInfo,
    published: &Published,
    seq: u64,
    life: u32,
    left: bool,
) -> Draft<'a> {
    let (base, changes) = published.latest(config.inline_bytes.min(MAX_RECORD / 4));
    Draft {
        realm: &config.realm,
        info,
        seq,
        life,
        can_wait: false,
        left,
        version: published.version(),
        expires_after: LIFETIME,
        base,
        changes,
        digest: None,
    }
}

/// Drops the addresses that other nodes would refuse.
fn fitting(addresses: Vec<String>, mut room: ListRoom) -> Vec<String> {
    room.fill(addresses)
}
