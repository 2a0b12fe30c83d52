//! Creates the copies that the configuration names, so that a wiped device needs no command.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_core::backoff;
use sinew_replica::serve::StoreClient;
use sinew_wire::stream::{
    CopyDirection, Operation, Rejection, StreamConfig, StreamDefinition, StreamKind, StreamRules,
};
use tokio_util::sync::CancellationToken;

use crate::status::CopyStatus;

/// How long a request is repeated, for example during an election.
const PATIENCE: Duration = Duration::from_secs(5);

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

const REMOVED: &str = "uplink.copies: it was removed or is no longer copied; a restart of the node sets it up again";

/// A stream that a leaf must have.
#[derive(Debug, Clone)]
pub struct DeclaredCopy {
    /// Its settings. They replace those of an existing stream.
    pub config: StreamConfig,
    /// The rules of a new stream, which an object store needs.
    pub rules: Option<StreamRules>,
    /// Which way it is copied.
    pub direction: CopyDirection,
    /// The least number of replicas of the log, or 0 for no choice.
    pub replicas: u8,
}

impl DeclaredCopy {
    /// Writes nothing if all is in place.
    async fn apply(&self, store: &StoreClient) -> Result<(), Rejection> {
        let name = &self.config.name;
        if self.replicas > 0 {
            store.prepare(name, self.replicas).await?;
        }

        if let Some(rules) = &self.rules
            && matches!(store.find(name).await, Err(Rejection::NoSuchStream(_)))
        {
            let new =
                StreamDefinition { config: self.config.clone(), rules: rules.clone(), exists: false, next_seq: 0 };
            store.prepare(name, 0).await?;
            store.execute(Operation::Define(Box::new(new))).await?;
        }

        let existing = store.ensure(&self.config).await?.config;
        if store.copy_info(name, false).await?.copy.is_none_or(|copy| copy.direction != self.direction) {
            store.execute(Operation::SetCopy { stream: name.clone(), direction: Some(self.direction) }).await?;
            tracing::info!(stream = name, "started a copy of uplink.copies");
        }

        let mut wanted = self.config.clone();
        if self.direction == CopyDirection::FromHub && wanted.kind == StreamKind::Bucket {
            // Its history is as long as the hub's.
            wanted.keep_last = existing.keep_last;
        }
        if wanted != existing {
            store.execute(Operation::Update(wanted)).await?;
            tracing::info!(stream = name, "applied the settings of uplink.copies");
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Declared {
    copies: Vec<DeclaredCopy>,
    /// By stream.
    problems: Mutex<BTreeMap<String, String>>,
    settled: CancellationToken,
}

impl Declared {
    pub(crate) fn new(copies: Vec<DeclaredCopy>) -> Self {
        Self { copies, problems: Mutex::default(), settled: CancellationToken::new() }
    }

    /// Waits until the store has accepted or refused each copy. Cancel safe.
    pub(crate) async fn settled(&self) {
        if !self.copies.is_empty() {
            self.settled.cancelled().await;
        }
    }

    /// Returns when all copies are in place.
    pub(crate) async fn apply(&self, store: &StoreClient) {
        let store = store.clone().with_patience(PATIENCE);
        let mut open: Vec<_> = self.copies.iter().collect();
        let mut failures = 0_u32;
        while !open.is_empty() {
            let mut is_answered = true;
            for copy in std::mem::take(&mut open) {
                let stream = &copy.config.name;
                let Err(rejection) = copy.apply(&store).await else {
                    self.problems.lock().remove(stream);
                    continue;
                };

                is_answered &= !matches!(rejection, Rejection::Unavailable(_));
                let problem = format!("uplink.copies: {rejection}");
                if self.problems.lock().insert(stream.clone(), problem.clone()).as_ref() != Some(&problem) {
                    tracing::warn!(stream, problem, "a declared copy cannot be set up");
                }
                open.push(copy);
            }

            if is_answered {
                self.settled.cancel();
            }
            tokio::time::sleep(backoff(FIRST_PAUSE, failures, LONGEST_PAUSE)).await;
            failures = failures.saturating_add(1);
        }
    }

    /// A copy that could not be set up counts as stalled. So does one that the `rows` lack, if they `are_complete`.
    pub(crate) fn add_problems(&self, rows: &mut BTreeMap<String, CopyStatus>, are_complete: bool) {
        let problems = self.problems.lock();
        for copy in &self.copies {
            let problem = match problems.get(&copy.config.name) {
                Some(problem) => problem.as_str(),
                None if are_complete && !rows.contains_key(&copy.config.name) => REMOVED,
                None => continue,
            };

            let row = rows.entry(copy.config.name.clone()).or_default();
            row.is_to_hub = copy.direction == CopyDirection::ToHub;
            row.problem = Some(problem.to_owned());
        }
    }
}
