//! Publishes and looks up provider records in the DHT.

use std::time::{Duration, Instant};

use hashbrown::HashSet;
use libp2p::kad::{
    AddProviderOk, Event, GetProvidersOk, InboundRequest, ProviderRecord, QueryId, QueryResult, RecordKey,
    store::RecordStore,
};
use rand::RngExt;
use sinew_wire::PeerId;
use tokio::sync::oneshot;

use super::queries::{Lookup, Query};
use super::{Task, count};
use crate::shared::Key;
use crate::store::{ADDRESSES, Offered};
use crate::{DhtError, peer_id};

/// Maximum concurrent lookups.
const LOOKUPS: usize = 256;

/// Maximum concurrent publications. Others wait.
const PUBLICATIONS: usize = 32;

/// Rate of republishing all keys after nodes have joined.
const PUBLICATIONS_PER_SECOND: f64 = 200.0;

/// Replication factor. With more nodes than this, a joining node rarely has to store a given record, so a join does not
/// trigger republishing.
const REPLICATION: usize = 20;

/// How long to wait for more nodes to join before republishing.
const SETTLE: Duration = Duration::from_millis(300);

/// Minimum time between two rounds of republishing.
const RENEW: Duration = Duration::from_secs(5);

/// Maximum providers in the result of a lookup.
const MAX_FOUND: usize = 1024;

/// Interval for removing expired records.
const EXPIRY: Duration = Duration::from_secs(30);

impl Task {
    pub(super) fn provide(&mut self, key: Key, reply: oneshot::Sender<Result<(), DhtError>>, now: Instant) {
        let inserted = self.shared.provided.lock().insert(key, now + self.config.provider_interval);
        let answer = match inserted {
            Ok(()) if self.dht.table == 0 || self.busy_until(now).is_some() => {
                // Publish it when the first node joins, and the link has room. Until then, only store it.
                self.dht.renew = self.dht.renew.or_else(|| self.busy_until(now));
                let record = ProviderRecord::new(RecordKey::new(&key), self.libp2p_id, Vec::new());
                let stored = self.swarm.behaviour_mut().kad.store_mut().offer(record);
                (stored == Offered::Stored).then_some(()).ok_or(DhtError::TooMany(crate::shared::PROVIDED))
            }
            Ok(()) => return self.publish(key, Some(reply), now),
            Err(error) => Err(error),
        };
        self.dht.next = Some(now);
        let _gone = reply.send(answer);
    }

    fn publish(&mut self, key: Key, reply: Option<oneshot::Sender<Result<(), DhtError>>>, now: Instant) {
        match self.swarm.behaviour_mut().kad.start_providing(RecordKey::new(&key)) {
            Ok(id) => {
                self.dht.publications += 1;
                self.insert_query(id, Query::Publish { key, reply });
            }
            Err(_) => {
                count!(self, queries_failed);
                if let Some(reply) = reply {
                    let _gone = reply.send(Err(DhtError::TooMany(crate::shared::PROVIDED)));
                }
            }
        }
        let interval = self.config.provider_interval.mul_f64(rand::rng().random_range(0.9..=1.0));
        if let Some(due) = self.shared.provided.lock().due.get_mut(&key) {
            *due = now + interval;
        }
        self.dht.schedule(now + interval);
    }

    pub(super) fn providers(
        &mut self,
        key: Key,
        deadline: Instant,
        reply: oneshot::Sender<Result<Vec<PeerId>, DhtError>>,
    ) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let answer = if self.dht.queries.len() - self.dht.publications >= LOOKUPS {
            Err(DhtError::Busy)
        } else if self.dht.table > 0 {
            let id = kad.get_providers(RecordKey::new(&key));
            let progress = (0, Instant::now());
            self.insert_query(id, Query::Lookup(Lookup { found: HashSet::new(), deadline, progress, reply }));
            return;
        } else if kad.store_mut().is_known(&key) {
            let now = Instant::now();
            let known = kad.store_mut().providers(&RecordKey::new(&key));
            let valid = known.into_iter().filter(|record| !record.is_expired(now));
            Ok(valid.filter_map(|record| peer_id::from_libp2p(&record.provider)).collect())
        } else {
            Err(DhtError::NoPeers)
        };
        let _gone = reply.send(answer);
    }

    fn insert_query(&mut self, id: QueryId, query: Query) {
        count!(self, queries);
        self.dht.queries.insert(id, query);
        self.swarm.behaviour_mut().gate.set_querying(true);
    }

    pub(super) fn on_kad(&mut self, event: Event, now: Instant) {
        match event {
            Event::InboundRequest { request } => self.on_inbound(request),
            Event::OutboundQueryProgressed { id, result: QueryResult::Bootstrap(_), .. } => self.end_crawl(id),
            Event::OutboundQueryProgressed { id, result, step, .. } => {
                if let QueryResult::GetProviders(Ok(GetProvidersOk::FoundProviders { providers, .. })) = &result
                    && let Some(Query::Lookup(lookup)) = self.dht.queries.get_mut(&id)
                {
                    let room = MAX_FOUND.saturating_sub(lookup.found.len());
                    lookup.found.extend(providers.iter().take(room));
                }
                if step.last {
                    self.finish_query(id, &result);
                }
            }
            Event::RoutingUpdated { is_new_peer, .. } => {
                if is_new_peer && self.dht.table <= REPLICATION {
                    self.prevent_crawl();
                }

                self.count_table();
                if is_new_peer && self.dht.table <= REPLICATION {
                    let earliest = self.dht.renewed.map_or(now, |renewed| renewed + RENEW).max(now + SETTLE);
                    self.dht.renew.get_or_insert(earliest);
                }
            }
            _ => {}
        }
    }

    /// While its table is small, Kademlia crawls the realm after each new entry. The membership already knows all nodes,
    /// so the crawl only burdens the bootstrap node. It has no switch, but a crawl that we start takes its place.
    fn prevent_crawl(&mut self) {
        if let Ok(id) = self.swarm.behaviour_mut().kad.bootstrap() {
            self.end_crawl(id);
        }
    }

    /// Ends the current step of a crawl before it has sent a request.
    fn end_crawl(&mut self, id: QueryId) {
        if let Some(mut query) = self.swarm.behaviour_mut().kad.query_mut(&id) {
            query.finish();
        }
    }

    pub(super) fn count_table(&mut self) {
        self.dht.table = self.swarm.behaviour_mut().kad.kbuckets().map(|bucket| bucket.num_entries()).sum();
    }

    fn on_inbound(&mut self, request: InboundRequest) {
        match request {
            InboundRequest::AddProvider { record: Some(mut record) } => {
                // Kademlia accepts a provider record only from the provider itself.
                let peer = peer_id::from_libp2p(&record.provider).and_then(|id| self.peers.get(&id));
                let Some(peer) = peer.filter(|peer| peer.is_member()) else {
                    count!(self, refused_provider_quota);
                    return;
                };
                record.addresses.retain(|address| crate::address::check(address).is_ok());
                if record.addresses.is_empty() {
                    record.addresses = peer.listen.iter().take(ADDRESSES).cloned().collect();
                }
                match self.swarm.behaviour_mut().kad.store_mut().offer(record) {
                    Offered::Stored => {}
                    Offered::Key => count!(self, refused_provider_key),
                    Offered::Quota => count!(self, refused_provider_quota),
                }
            }
            InboundRequest::PutRecord { .. } => count!(self, refused_records),
            _ => {}
        }
    }

    fn finish_query(&mut self, id: QueryId, result: &QueryResult) {
        match self.dht.queries.remove(&id) {
            Some(Query::Publish { key, reply }) => {
                self.dht.publications -= 1;
                let published = matches!(result, QueryResult::StartProviding(Ok(AddProviderOk { .. })));
                if !published {
                    count!(self, queries_failed);
                    // Retry soon, within the usual pacing.
                    if let Some(due) = self.shared.provided.lock().due.get_mut(&key) {
                        let soon = Instant::now() + Duration::from_secs(10);
                        *due = soon.min(*due);
                        self.dht.schedule(soon);
                    }
                }
                if let Some(reply) = reply {
                    let _gone = reply.send(if published { Ok(()) } else { Err(DhtError::TimedOut) });
                }
            }
            Some(Query::Lookup(lookup)) => {
                let timed_out = matches!(result, QueryResult::GetProviders(Err(_)));
                if timed_out {
                    count!(self, queries_failed);
                }
                lookup.answer(timed_out);
            }
            None => {}
        }
    }

    /// Starts due publications, ends overdue lookups and removes expired records.
    pub(super) fn maintain_dht(&mut self, now: Instant) {
        let withdrawn = self.shared.provided.lock().take_withdrawn();
        for key in withdrawn {
            self.swarm.behaviour_mut().kad.stop_providing(&RecordKey::new(&key));
            self.dirty = true;
        }
        if self.swarm.behaviour().gate.is_querying() {
            self.stirred = now;
            self.end_lookups(now);
            self.swarm.behaviour_mut().gate.set_querying(!self.dht.queries.is_empty());
        }
        if let Some(until) = self.busy_until(now) {
            self.dht.renew = self.dht.renew.map(|renew| renew.max(until));
            self.dht.next = self.dht.next.map(|next| next.max(until));
        }
        if self.dht.renew.take_if(|renew| *renew <= now).is_some() {
            self.dht.renewed = Some(now);
            self.renew_all(now);
        }
        if self.dht.table > 0 && self.dht.next.is_some_and(|next| next <= now) {
            self.publish_due(now);
        }
        if self.dht.expire.is_none_or(|at| at <= now) {
            self.dht.expire = Some(now + EXPIRY);
            self.swarm.behaviour_mut().kad.store_mut().expire(now);
            self.dirty = true;
        }
    }

    /// Ends lookups that have timed out or wait only for silent nodes. A dead node would otherwise delay each lookup by
    /// seconds, for as long as any routing table lists it.
    fn end_lookups(&mut self, now: Instant) {
        let kad = &mut self.swarm.behaviour_mut().kad;
        let late = self.dht.queries.extract_if(|_, query| matches!(query, Query::Lookup(one) if one.is_late(now)));
        for (id, query) in late {
            count!(self, queries_failed);
            if let Query::Lookup(lookup) = query {
                lookup.answer(true);
            }
            if let Some(mut query) = kad.query_mut(&id) {
                query.finish();
            }
        }
        for (id, query) in &mut self.dht.queries {
            if let Query::Lookup(lookup) = query
                && let Some(mut query) = kad.query_mut(id)
                && lookup.is_stalled(query.stats(), now)
            {
                count!(self, queries_cut);
                // The result arrives as an ordinary query event.
                query.finish();
            }
        }
    }

    /// Schedules all keys for republishing, spread over time.
    fn renew_all(&mut self, now: Instant) {
        let mut provided = self.shared.provided.lock();
        let spread = provided.due.len() as f64 / PUBLICATIONS_PER_SECOND;
        for due in provided.due.values_mut() {
            let soon = now + Duration::from_secs_f64(rand::rng().random_range(0.0..=spread));
            *due = soon.min(*due);
        }
        self.dht.next = Some(now);
    }

    fn publish_due(&mut self, now: Instant) {
        let room = PUBLICATIONS.saturating_sub(self.dht.publications);
        let mut due = Vec::new();
        self.dht.next = None;
        for (key, at) in &self.shared.provided.lock().due {
            if *at <= now && due.len() < room {
                due.push(*key);
            } else {
                self.dht.schedule(*at);
            }
        }
        for key in due {
            self.publish(key, None, now);
        }
    }
}
