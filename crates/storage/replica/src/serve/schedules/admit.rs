//! Checks a new schedule, and gives it the date of its first tick.

use serde::Deserialize;
use sinew_stream::Item;
use sinew_wire::stream::{BadSchedule, ImportedState, Operation, Rejection, StreamRules};

use super::timing;
use crate::error::LogError;
use crate::serve::local::Local;

/// JetStream's setting. It is never turned off again, so the leader's check holds when the write is applied.
#[derive(Deserialize)]
struct Notes {
    allow_msg_schedules: bool,
}

fn allows_schedules(rules: &StreamRules) -> bool {
    serde_json::from_str::<Notes>(&rules.notes).is_ok_and(|notes| notes.allow_msg_schedules)
}

/// Call it for each item before it is proposed.
pub(in crate::serve) fn admit(local: &Local, item: &mut Item) -> Result<(), Rejection> {
    let operation = match item {
        Item::Write { operation, .. } | Item::Unnumbered(_, operation) | Item::Charged { operation, .. } => operation,
        Item::Owned(owned) => &mut owned.operation,
        _ => return Ok(()),
    };
    let is_imported = matches!(operation, Operation::ImportState { .. });
    let (schedule, topic) = match operation {
        Operation::ImportState { state, .. } => match &mut **state {
            ImportedState::Schedule { schedule, seq, .. } => {
                let topic = (*seq > 0).then(|| schedule.target.clone());
                (Some(&mut **schedule), topic)
            }
            ImportedState::Sources(_) => return Ok(()),
        },
        Operation::Schedule { schedule, .. } => (schedule.as_deref_mut(), None),
        Operation::PutSchedule(append, change) => (change.starts.as_mut(), Some(append.topic.clone())),
        Operation::Define(new) | Operation::Declare(new, _) if allows_schedules(&new.rules) => (None, None),
        _ => return Ok(()),
    };

    if !local.is_leading() {
        return Err(LogError::NotLeader.into());
    }
    if let Some(topic) = topic
        && !local.state.read().rules_for(&topic)?.is_some_and(allows_schedules)
    {
        return Err(BadSchedule::Disabled.because("the stream lacks allow_msg_schedules"));
    }

    if let Some(schedule) = schedule {
        schedule.check()?;
        let first_ms = timing::first(&schedule.timing, local.date())?;
        if !is_imported || schedule.first_ms == 0 {
            schedule.first_ms = first_ms;
        }
    }
    Ok(())
}
