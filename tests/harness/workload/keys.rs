//! Checks that the operations on one key are linearizable.
//!
//! All written values differ, and the bucket's history proposes an order of the writes. The checker verifies that this
//! order explains every result and respects real time, so it needs no search and does not have to trust the history.

use std::collections::HashMap;

use anyhow::{Context, Result, bail, ensure};

use super::messages::Outcome;

/// A request and its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Returned this revision and value; both are 0 if the key had no value.
    Get(u64, u64),
    /// Wrote this value, which is never 0, on condition of this revision.
    Put(u64, Option<u64>, Outcome),
    /// A put that expected the first revision failed, because the key had the second.
    Conflict(u64, u64),
}

/// An action with the times of its start and end, from one clock for all clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyOperation {
    /// Before the request was sent.
    pub start: u64,
    /// After the result was received.
    pub end: u64,
    /// What was done.
    pub action: Action,
}

/// `history` has the revision and value of all executed writes.
pub fn check_key(operations: &[KeyOperation], history: &[(u64, u64)]) -> Result<()> {
    let states = [&[(0, 0)], history].concat();
    ensure!(states.is_sorted_by(|a, b| a.0 < b.0), "the revisions do not increase");
    let mut unexplained: HashMap<u64, usize> =
        states.iter().enumerate().skip(1).map(|(at, state)| (state.1, at)).collect();
    ensure!(unexplained.len() == history.len(), "a put was executed twice");
    let mut ordered = Vec::new();
    for operation in operations {
        let position =
            position(operation.action, &states, &mut unexplained).with_context(|| format!("{operation:?}"))?;
        ordered.extend(position.map(|position| (position, operation)));
    }
    ensure!(unexplained.is_empty(), "nobody wrote the values {:?}", unexplained.keys());
    ordered.sort_by_key(|(position, operation)| (*position, operation.start));
    let mut latest_start = 0;
    for (_, operation) in ordered {
        latest_start = latest_start.max(operation.start);
        // A write with an unknown outcome may take effect at any later time.
        let is_open = matches!(operation.action, Action::Put(_, _, Outcome::Unknown));
        ensure!(
            is_open || operation.end >= latest_start,
            "real time is violated: {operation:?} must follow one that started at {latest_start}"
        );
    }
    Ok(())
}

/// The write of state N has position 2N, and its reads 2N + 1. A write that was not executed has none.
fn position(action: Action, states: &[(u64, u64)], unexplained: &mut HashMap<u64, usize>) -> Result<Option<usize>> {
    let read =
        |found: Result<usize, usize>| found.map(|at| Some(2 * at + 1)).ok().context("the key never had this state");
    match action {
        Action::Get(revision, value) => read(states.binary_search(&(revision, value))),
        Action::Conflict(expected, current) if expected == current => bail!("a true condition failed"),
        Action::Conflict(_, current) => read(states.binary_search_by_key(&current, |state| state.0)),
        Action::Put(value, condition, outcome) => match (unexplained.remove(&value), outcome) {
            (None, Outcome::Stored(_)) => bail!("an acknowledged put is lost"),
            (None, _) => Ok(None),
            (Some(at), _) => {
                ensure!(
                    [Outcome::Unknown, Outcome::Stored(states[at].0)].contains(&outcome),
                    "it was executed as {:?}",
                    states[at]
                );
                ensure!(condition.is_none_or(|revision| revision == states[at - 1].0), "a false condition passed");
                Ok(Some(2 * at))
            }
        },
    }
}
