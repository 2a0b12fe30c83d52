//! The table of the procedures that this node's clients call.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hashbrown::{DefaultHashBuilder, HashMap};
use parking_lot::RwLock;
use sinew_connection::clock;
use sinew_observe::ProcedureMetrics;

use crate::calls::directory::Directory;
use crate::calls::procedure::Procedure;
use crate::choice::{BalanceConfig, Balancer, RetryBudget, RetryConfig};

/// How long after its last call a procedure is kept when its providers have gone. They may only be restarting.
const KEPT_WITHOUT_PROVIDERS: Duration = Duration::from_secs(30);

/// How often the table is searched for such procedures.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The procedures that were called recently.
#[derive(Debug)]
pub(crate) struct Procedures {
    by_name: RwLock<HashMap<Arc<str>, Arc<Procedure>>>,
    max: usize,
    balance: BalanceConfig,
    retry: RetryConfig,
    metrics: ProcedureMetrics,
    since: Instant,
    hasher: DefaultHashBuilder,
}

impl Procedures {
    pub(crate) fn new(
        max: usize,
        balance: BalanceConfig,
        retry: RetryConfig,
        metrics: ProcedureMetrics,
        now: Instant,
    ) -> Self {
        let by_name = RwLock::default();
        Self { by_name, max: max.max(1), balance, retry, metrics, since: now, hasher: DefaultHashBuilder::default() }
    }

    pub(crate) fn get(&self, name: &str, now: Instant) -> Option<Arc<Procedure>> {
        let procedure = self.by_name.read().get(name).map(Arc::clone)?;
        procedure.used.store(self.millis(now), Ordering::Relaxed);
        Some(procedure)
    }

    /// `name` must already be validated.
    pub(crate) fn get_or_insert(&self, name: &str, now: Instant) -> Arc<Procedure> {
        self.insert(name, None, now)
    }

    /// The procedure that has only the providers of one version.
    pub(crate) fn version_of(&self, whole: &Arc<Procedure>, version: &str, now: Instant) -> Arc<Procedure> {
        // No name has a space.
        let key = format!("{} {version}", whole.name);
        self.get(&key, now).unwrap_or_else(|| self.insert(&key, Some((whole, version)), now))
    }

    fn insert(&self, key: &str, part: Option<(&Arc<Procedure>, &str)>, now: Instant) -> Arc<Procedure> {
        let mut by_name = self.by_name.write();
        if let Some(known) = by_name.get(key) {
            return Arc::clone(known);
        }
        if by_name.len() >= self.max {
            Self::make_room(&mut by_name, self.max);
        }
        let balancer = Balancer::new(self.balance.clone(), std::hash::BuildHasher::hash_one(&self.hasher, key));
        let retries = RetryBudget::new(self.retry, now);
        let procedure = Procedure::new(key.into(), part, balancer, retries, self.metrics.clone(), now);
        procedure.used.store(self.millis(now), Ordering::Relaxed);
        by_name.insert(Arc::clone(&procedure.key), Arc::clone(&procedure));
        procedure
    }

    /// Evicts up to an eighth of the procedures, least recently used first. Those with open calls stay.
    fn make_room(by_name: &mut HashMap<Arc<str>, Arc<Procedure>>, max: usize) {
        let mut idle: Vec<_> = by_name
            .values()
            .filter(|procedure| procedure.is_idle())
            .map(|procedure| (procedure.used.load(Ordering::Relaxed), Arc::clone(&procedure.key)))
            .collect();
        idle.sort_unstable();
        for (_, name) in idle.into_iter().take(max / 8 + 1) {
            by_name.remove(&name);
        }
    }

    /// Evicts departed procedures, and passes their places in the metrics to those that are called. Never returns.
    pub(crate) async fn sweep(&self, directory: &dyn Directory) {
        loop {
            let since = self.millis(clock::now());
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.forget_departed(directory, clock::now());

            let called = self.all().into_iter().filter(|one| one.used.load(Ordering::Relaxed) >= since);
            for procedure in called {
                procedure.renew_series();
                tokio::task::consume_budget().await;
            }
        }
    }

    /// Evicts the procedures that are no longer called, and that nobody provides.
    fn forget_departed(&self, directory: &dyn Directory, now: Instant) {
        let Some(cutoff) = self.millis(now).checked_sub(KEPT_WITHOUT_PROVIDERS.as_millis() as u64) else { return };
        let is_unused = |procedure: &Procedure| procedure.used.load(Ordering::Relaxed) <= cutoff;

        // Every call reads the table, so the scan does not lock it.
        let departed = self.all().into_iter().filter(|one| is_unused(one) && !directory.is_listed(&one.name));
        let names: Vec<_> = departed.map(|procedure| Arc::clone(&procedure.key)).collect();

        for name in names {
            let mut by_name = self.by_name.write();
            if by_name.get(&name).is_some_and(|procedure| is_unused(procedure) && procedure.is_idle()) {
                by_name.remove(&name);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.read().len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Procedure>> {
        self.by_name.read().values().cloned().collect()
    }

    fn millis(&self, now: Instant) -> u64 {
        now.saturating_duration_since(self.since).as_millis() as u64
    }
}
