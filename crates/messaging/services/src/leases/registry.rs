use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::{HashMap, HashSet};
use sinew_wire::{PeerId, ProviderHealth};

use crate::leases::limits::{bytes_of, check_name, vary_bytes};
use crate::leases::{
    AnnounceError, Announced, Ended, Instance, LeaseId, Limits, NoSuchLease, Offer, Owner, Snapshot, Stamp,
};

/// An identity holds at most the leases of so many clients, so that one login cannot fill the node. With the default
/// limits, that is at most half of the metadata.
const CLIENTS_PER_IDENTITY: usize = 128;

/// The leases of one node.
///
/// Changes need exclusive access. Concurrent readers use a [`Snapshot`].
#[derive(Debug)]
pub struct Registry {
    limits: Limits,
    leases: HashMap<LeaseId, Lease>,
    /// Leases of each session.
    sessions: HashMap<u64, HashSet<u32>>,
    /// The session that holds each lease, by a key that survives a reconnect: the client's peer id, the random number
    /// in its hello, and the lease number.
    clients: BTreeMap<(PeerId, u64, u32), u64>,
    /// The number of leases per client identity.
    publishers: HashMap<PeerId, usize>,
    deadlines: BTreeSet<(Instant, LeaseId)>,
    /// The instance count of each name.
    names: BTreeMap<Arc<str>, u32>,
    services: Snapshot,
    metadata_bytes: usize,
    /// The most recently assigned instance number.
    last_number: u64,
}

#[derive(Debug)]
struct Lease {
    name: Arc<str>,
    instance: Arc<Instance>,
    /// Its index in its service's list.
    position: usize,
}

impl Registry {
    /// An empty registry.
    pub fn new(limits: Limits) -> Self {
        Self::numbering_from(limits, 0)
    }

    /// An empty registry whose first instance gets the number `before + 1`. Pass a different `before` each time the
    /// node starts, so that requests for old instances cannot reach new ones.
    pub fn numbering_from(limits: Limits, before: u64) -> Self {
        Self {
            limits,
            leases: HashMap::new(),
            sessions: HashMap::new(),
            clients: BTreeMap::new(),
            publishers: HashMap::new(),
            deadlines: BTreeSet::new(),
            names: BTreeMap::new(),
            services: Snapshot::new(),
            metadata_bytes: 0,
            last_number: before,
        }
    }

    /// Grants a lease.
    ///
    /// Announcing the same lease number and name again renews the lease and replaces its metadata. After a reconnect,
    /// it moves the lease to the client's new session, so the instance is not listed or counted twice.
    ///
    /// # Errors
    /// The offer is invalid or exceeds a limit. The registry is unchanged.
    pub fn announce(&mut self, owner: Owner, offer: Offer<'_>, now: Instant) -> Result<Announced, AnnounceError> {
        self.announce_as(owner, None, Stamp::default(), offer, now)
    }

    /// Like [`Registry::announce`], for an instance that shows this login and has this stamp.
    ///
    /// # Errors
    /// Those of [`Registry::announce`].
    pub fn announce_as(
        &mut self,
        owner: Owner,
        login: Option<Arc<str>>,
        stamp: Stamp,
        offer: Offer<'_>,
        now: Instant,
    ) -> Result<Announced, AnnounceError> {
        check_name(offer.name)?;
        let ttl = self.limits.ttl(offer.ttl)?;
        let bytes = self.limits.metadata(&offer.metadata)? + vary_bytes(offer.procedure.as_ref());
        let id = LeaseId { session: owner.session, lease: offer.lease };
        let earlier = match self.leases.get(&id) {
            Some(lease) if *lease.name != *offer.name || lease.instance.owner != owner => {
                return Err(AnnounceError::LeaseInUse(offer.lease));
            }
            Some(_) => Some(id),
            None => self
                .clients
                .get(&(owner.peer, owner.instance, offer.lease))
                .map(|session| LeaseId { session: *session, lease: offer.lease }),
        };
        self.check_quotas(owner, bytes, earlier)?;

        let same = self.leases.get(&id).map(|lease| (lease.instance.number, lease.instance.health));
        let (number, health) = same.unwrap_or_else(|| (self.last_number.wrapping_add(1), ProviderHealth::Good));
        if same.is_none() {
            self.last_number = number;
        }
        let ended = earlier.and_then(|earlier| self.end(earlier)).filter(|ended| ended.number != number);
        let instance = Arc::new(Instance {
            number,
            owner,
            lease: offer.lease,
            metadata: offer.metadata.into(),
            login,
            announced: now,
            stamp,
            procedure: offer.procedure.map(Arc::new),
            health,
            ttl,
            expires: deadline(now, ttl),
        });
        let (name, instances) = self.insert(offer.name, instance, bytes);
        let same_name =
            |ended: Ended| Ended { instances: if *ended.name == *name { instances } else { ended.instances }, ..ended };
        Ok(Announced { number, ttl, instances, ended: ended.map(same_name), name })
    }

    /// Checks the limits for a new lease that replaces `earlier`, if given.
    fn check_quotas(&self, owner: Owner, bytes: usize, earlier: Option<LeaseId>) -> Result<(), AnnounceError> {
        let earlier = earlier.and_then(|id| self.leases.get(&id));
        let kept = usize::from(earlier.is_some());

        let moves_here = earlier.is_none_or(|lease| lease.instance.owner.session != owner.session);
        let held = self.sessions.get(&owner.session).map_or(0, HashSet::len);
        if moves_here && held >= self.limits.per_publisher {
            return Err(AnnounceError::PerPublisher { allowed: self.limits.per_publisher });
        }

        let allowed = self.limits.per_publisher.saturating_mul(CLIENTS_PER_IDENTITY);
        if self.publishers.get(&owner.peer).copied().unwrap_or(0) - kept >= allowed {
            return Err(AnnounceError::PerPublisher { allowed });
        }

        if self.leases.len() - kept >= self.limits.services {
            return Err(AnnounceError::Services { allowed: self.limits.services });
        }
        let freed = earlier.map_or(0, |lease| charged(&lease.instance));
        if self.metadata_bytes - freed + bytes > self.limits.metadata_total {
            return Err(AnnounceError::MetadataTotal { allowed: self.limits.metadata_total });
        }
        Ok(())
    }

    /// Restarts a lease's time to live and returns it.
    ///
    /// # Errors
    /// The session holds no such lease, or the lease is past its expiry time.
    pub fn renew(&mut self, id: LeaseId, now: Instant) -> Result<Duration, NoSuchLease> {
        let lease = self.leases.get_mut(&id).filter(|lease| lease.instance.expires > now).ok_or(NoSuchLease(id))?;
        let ttl = lease.instance.ttl;
        let expires = deadline(now, ttl);
        self.deadlines.remove(&(lease.instance.expires, id));
        self.deadlines.insert((expires, id));
        lease.instance = Arc::new(Instance { expires, ..Instance::clone(&lease.instance) });
        let (position, instance) = (lease.position, Arc::clone(&lease.instance));
        self.services.change(&lease.name, |service| service.replace(position, instance));
        Ok(ttl)
    }

    /// Records the health that an instance reports. Returns the service's name if the health changed.
    ///
    /// # Errors
    /// The session holds no such lease.
    pub fn set_health(&mut self, id: LeaseId, health: ProviderHealth) -> Result<Option<Arc<str>>, NoSuchLease> {
        let lease = self.leases.get_mut(&id).ok_or(NoSuchLease(id))?;
        if lease.instance.health == health {
            return Ok(None);
        }
        lease.instance = Arc::new(Instance { health, ..Instance::clone(&lease.instance) });
        let (position, instance) = (lease.position, Arc::clone(&lease.instance));
        self.services.change(&lease.name, |service| service.replace(position, instance));
        Ok(Some(Arc::clone(&lease.name)))
    }

    /// Ends a lease.
    ///
    /// # Errors
    /// The session holds no such lease.
    pub fn withdraw(&mut self, id: LeaseId) -> Result<Ended, NoSuchLease> {
        self.end(id).ok_or(NoSuchLease(id))
    }

    /// The instance of a lease.
    pub fn instance(&self, id: LeaseId) -> Option<&Instance> {
        Some(&self.leases.get(&id)?.instance)
    }

    /// The numbers and names of a session's leases.
    pub fn held_by(&self, session: u64) -> Vec<(u32, Arc<str>)> {
        let named = |&lease: &u32| Some((lease, Arc::clone(&self.leases.get(&LeaseId { session, lease })?.name)));
        self.sessions.get(&session).into_iter().flatten().filter_map(named).collect()
    }

    /// The names and instances of a session's leases.
    pub fn instances_of(&self, session: u64) -> impl Iterator<Item = (&Arc<str>, &Arc<Instance>)> {
        let held = self.sessions.get(&session).into_iter().flatten();
        held.filter_map(move |&lease| self.leases.get(&LeaseId { session, lease }))
            .map(|lease| (&lease.name, &lease.instance))
    }

    /// The names and instances of a client's leases, whichever of its sessions holds them.
    pub fn instances_of_client(
        &self,
        peer: PeerId,
        instance: u64,
    ) -> impl Iterator<Item = (&Arc<str>, &Arc<Instance>)> {
        let held = self.clients.range((peer, instance, 0)..=(peer, instance, u32::MAX));
        held.filter_map(|(&(.., lease), &session)| self.leases.get(&LeaseId { session, lease }))
            .map(|lease| (&lease.name, &lease.instance))
    }

    /// Ends all leases of a session. The per-client limit bounds their number.
    pub fn session_lost(&mut self, session: u64) -> Vec<Ended> {
        let leases = self.sessions.get(&session).map_or_else(Vec::new, |leases| leases.iter().copied().collect());
        leases.into_iter().filter_map(|lease| self.end(LeaseId { session, lease })).collect()
    }

    /// Ends up to `max` expired leases, oldest first. If more remain, [`Registry::next_deadline`] is in the past.
    pub fn expire(&mut self, now: Instant, max: usize) -> Vec<Ended> {
        let mut ended = Vec::new();
        while ended.len() < max
            && let Some((at, id)) = self.deadlines.first().copied()
            && at <= now
        {
            ended.extend(self.end(id));
        }
        ended
    }

    /// When the next lease ends, unless it is renewed.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// The instance count of a name, including expired leases that [`Registry::expire`] has not removed yet.
    pub fn instances(&self, name: &str) -> u32 {
        self.names.get(name).copied().unwrap_or(0)
    }

    /// Up to `max` names that sort after `after`, with their instance counts.
    pub fn list(&self, after: Option<&str>, max: usize) -> Vec<(Arc<str>, u32)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.names.range::<str, _>((from, Bound::Unbounded));
        behind.take(max).map(|(name, instances)| (Arc::clone(name), *instances)).collect()
    }

    /// A read-only view of the current leases.
    pub fn snapshot(&self) -> Snapshot {
        self.services.clone()
    }

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is no lease.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// How many names have an instance.
    pub fn names(&self) -> usize {
        self.names.len()
    }

    fn insert(&mut self, name: &str, instance: Arc<Instance>, bytes: usize) -> (Arc<str>, u32) {
        let (id, owner) = (instance.id(), instance.owner);
        let name = self.names.get_key_value(name).map_or_else(|| name.into(), |(name, _)| Arc::clone(name));
        let instances = self.names.entry(Arc::clone(&name)).or_default();
        *instances = instances.saturating_add(1);
        let instances = *instances;
        self.deadlines.insert((instance.expires, id));
        self.sessions.entry(id.session).or_default().insert(id.lease);
        self.clients.insert((owner.peer, owner.instance, id.lease), id.session);
        *self.publishers.entry(owner.peer).or_default() += 1;
        self.metadata_bytes += bytes;
        let position = self.services.get_or_insert(&name).push(Arc::clone(&instance));
        self.leases.insert(id, Lease { name: Arc::clone(&name), instance, position });
        (name, instances)
    }

    fn end(&mut self, id: LeaseId) -> Option<Ended> {
        let Lease { name, instance, position } = self.leases.remove(&id)?;
        let owner = instance.owner;
        self.deadlines.remove(&(instance.expires, id));
        if let Some(leases) = self.sessions.get_mut(&id.session) {
            leases.remove(&id.lease);
            if leases.is_empty() {
                self.sessions.remove(&id.session);
            }
        }
        self.clients.remove(&(owner.peer, owner.instance, id.lease));
        if let Some(held) = self.publishers.get_mut(&owner.peer) {
            *held -= 1;
            if *held == 0 {
                self.publishers.remove(&owner.peer);
            }
        }
        self.metadata_bytes -= charged(&instance);
        let moved = self.services.change(&name, |service| service.swap_remove(position)).flatten();
        if let Some(moved) = moved.and_then(|moved| self.leases.get_mut(&moved)) {
            moved.position = position;
        }
        let instances = self.names.get_mut(&*name).map_or(0, |instances| {
            *instances -= 1;
            *instances
        });
        if instances == 0 {
            self.names.remove(&*name);
        }
        Some(Ended { id, number: instance.number, name, instances })
    }
}

/// The bytes that an instance counts towards [`Limits::metadata_total`].
fn charged(instance: &Instance) -> usize {
    bytes_of(&instance.metadata) + vary_bytes(instance.procedure.as_deref())
}

/// `now + ttl`, or `now` on overflow.
fn deadline(now: Instant, ttl: Duration) -> Instant {
    now.checked_add(ttl).unwrap_or(now)
}
