//! A call runs at most once, and its caller is told the truth about that.

use std::collections::BTreeSet;

use sinew_client::Executed;

use super::{Rule, broken, name};
use crate::truth::Truth;

/// Call it at the end, when no call is on its way.
pub(crate) fn check_executions(truth: &Truth) {
    for (number, call) in truth.calls.iter().enumerate() {
        let allowed = match call.outcome {
            Some(Executed::Yes) => 1..=1,
            Some(Executed::No) => 0..=0,
            _ => 0..=1,
        };

        if !allowed.contains(&call.executions) {
            let (executions, outcome) = (call.executions, call.outcome);
            broken(Rule::Executed, || {
                format!("call {number} has run {executions} times, and its outcome is {outcome:?}")
            });
        }
    }
}

/// A host counts as one provider, whatever its key is after a restart.
pub(crate) fn check_calls_to_all(truth: &Truth) {
    for (number, call) in truth.calls_to_all.iter().enumerate() {
        let mut hosts = BTreeSet::new();

        for &id in &call.executions {
            let run = &truth.runs[id];
            if !hosts.insert(run.host) {
                broken(Rule::OnceEach, || format!("call to all {number} has run again on {}", name(truth, id)));
            }

            let outcomes = call.outcomes.iter().filter(|(node, _)| Some(*node) == run.key);
            let outcomes: Vec<_> = outcomes.map(|(_, outcome)| *outcome).collect();
            if outcomes.len() > 1 || outcomes.contains(&Executed::No) {
                broken(Rule::Executed, || {
                    format!("call to all {number} has run on {}, whose outcomes are {outcomes:?}", name(truth, id))
                });
            }
        }
    }
}
