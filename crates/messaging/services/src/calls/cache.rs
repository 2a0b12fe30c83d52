//! The cache of call results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use hashbrown::{HashMap, HashSet};
use moka::Expiry;
use moka::sync::Cache;
use parking_lot::Mutex;
use sinew_observe::CacheCounters;
use sinew_wire::call::{Reply, Request, Status};
use sinew_wire::{CachePolicy, Headers, Mark};

use crate::calls::config::CacheConfig;
use crate::calls::id::Attempt;

/// Estimated memory of a cache entry, not counting its key and its result.
const OVERHEAD: usize = 256;

/// Calls with equal keys share a result.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CacheKey {
    /// Changes whenever a provider leaves, so that no result outlives the provider that computed it.
    results: u64,
    /// The procedure, and the version that the call asks for.
    name: Arc<str>,
    /// The caller's login. Empty if it has none, or if the results are shared.
    login: Bytes,
    /// The values of the policy's `vary` headers, followed by the request body.
    argument: Bytes,
    mark: Option<Mark>,
}

#[derive(Debug)]
pub(crate) struct CachedResult {
    status: Status,
    code: u16,
    headers: Bytes,
    body: Bytes,
    ttl: Duration,
    until: Instant,
}

/// Cached results of the calls that this node's clients made.
#[derive(Debug)]
pub(crate) struct ResultCache {
    cached: Cache<Arc<CacheKey>, Arc<CachedResult>>,
    /// For each cacheable call in progress, the identical calls that wait for its result.
    in_progress: Mutex<HashMap<Arc<CacheKey>, HashSet<Attempt>>>,
    max_ttl: Duration,
    pub(crate) counters: CacheCounters,
}

/// The result of a cache lookup.
#[derive(Debug)]
pub(crate) enum CacheLookup {
    Hit(Arc<CachedResult>),
    /// An identical call is in progress, and this one now waits for its result.
    Joined,
    /// This call must be executed. Identical calls will wait for it.
    Leads,
}

impl CacheKey {
    pub(crate) fn new(name: Arc<str>, login: Bytes, results: u64, request: &Request<'_>, policy: &CachePolicy) -> Self {
        let mut argument = BytesMut::with_capacity(request.body.len());
        for header in &policy.vary {
            match request.headers.get(header) {
                // At most 4 KiB.
                Some(value) => {
                    argument.put_u16_le(value.len() as u16);
                    argument.put_slice(value);
                }
                None => argument.put_u16_le(u16::MAX),
            }
        }
        argument.put_slice(request.body);
        let login = if policy.is_shared() { Bytes::new() } else { login };
        Self { results, name, login, argument: argument.freeze(), mark: Mark::of(request.headers) }
    }
}

impl CachedResult {
    pub(crate) fn reply(&self) -> Reply<'_> {
        Reply {
            code: self.code,
            headers: Headers::decode(&self.headers).unwrap_or_default(),
            body: &self.body,
            ..Reply::failure(0, self.status, "")
        }
    }
}

impl ResultCache {
    pub(crate) fn new(config: &CacheConfig, counters: CacheCounters) -> Self {
        let weight = |key: &Arc<CacheKey>, cached: &Arc<CachedResult>| {
            let key_bytes = key.name.len() + key.login.len() + key.argument.len();
            let bytes = OVERHEAD + key_bytes + cached.headers.len() + cached.body.len();
            u32::try_from(bytes).unwrap_or(u32::MAX)
        };
        let cached = Cache::builder().max_capacity(config.max_bytes).weigher(weight).expire_after(Lifetime).build();
        Self { cached, in_progress: Mutex::default(), max_ttl: config.max_ttl, counters }
    }

    /// Looks up a result. A call that gets [`CacheLookup::Joined`] must call [`Self::leave`] if it ends early.
    pub(crate) fn find(&self, key: &Arc<CacheKey>, attempt: Attempt, now: Instant) -> CacheLookup {
        if let Some(cached) = self.get(key, now) {
            return CacheLookup::Hit(cached);
        }
        let mut in_progress = self.in_progress.lock();
        if let Some(waiting) = in_progress.get_mut(key) {
            waiting.insert(attempt);
            return CacheLookup::Joined;
        }
        // The result may have arrived since the first check.
        if let Some(cached) = self.get(key, now) {
            return CacheLookup::Hit(cached);
        }
        in_progress.insert(Arc::clone(key), HashSet::new());
        CacheLookup::Leads
    }

    fn get(&self, key: &Arc<CacheKey>, now: Instant) -> Option<Arc<CachedResult>> {
        self.cached.get(key).filter(|cached| now < cached.until)
    }

    /// Removes a call from those that wait for an identical one.
    pub(crate) fn leave(&self, key: &CacheKey, attempt: Attempt) {
        if let Some(waiting) = self.in_progress.lock().get_mut(key) {
            waiting.remove(&attempt);
        }
    }

    /// Ends the call in progress for `key`, caches its reply if the policy allows, and returns the waiting calls.
    pub(crate) fn share_result(
        &self,
        key: &Arc<CacheKey>,
        policy: &CachePolicy,
        whole: Option<&Reply<'_>>,
        now: Instant,
    ) -> HashSet<Attempt> {
        if let Some(cached) = whole.and_then(|reply| self.cacheable(reply, policy, now)) {
            self.cached.insert(Arc::clone(key), Arc::new(cached));
        }
        self.in_progress.lock().remove(key).unwrap_or_default()
    }

    fn cacheable(&self, reply: &Reply<'_>, policy: &CachePolicy, now: Instant) -> Option<CachedResult> {
        let ttl_ms = match reply.status {
            Status::Ok => policy.ttl_ms,
            Status::Application => policy.negative_ttl_ms,
            _ => 0,
        };
        let ttl = Duration::from_millis(ttl_ms.into()).min(self.max_ttl);
        if ttl.is_zero() || reply.body.len() > policy.max_bytes as usize {
            return None;
        }
        Some(CachedResult {
            status: reply.status,
            code: reply.code,
            headers: Bytes::copy_from_slice(reply.headers.as_bytes()),
            body: Bytes::copy_from_slice(reply.body),
            ttl,
            until: now + ttl,
        })
    }

    /// Estimated size of the cache.
    pub(crate) fn bytes(&self) -> u64 {
        self.cached.weighted_size()
    }
}

/// Expires each result after its own time to live.
struct Lifetime;

impl Expiry<Arc<CacheKey>, Arc<CachedResult>> for Lifetime {
    fn expire_after_create(&self, _: &Arc<CacheKey>, cached: &Arc<CachedResult>, _: Instant) -> Option<Duration> {
        Some(cached.ttl)
    }

    fn expire_after_update(
        &self,
        _: &Arc<CacheKey>,
        cached: &Arc<CachedResult>,
        _: Instant,
        _: Option<Duration>,
    ) -> Option<Duration> {
        Some(cached.ttl)
    }
}
