//! A call runs at most once, and its caller is told the truth about that.

use sinew_client::Executed;

use super::{Rule, broken};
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
