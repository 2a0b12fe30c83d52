//! The state of the realm's store, which every node knows.

use sinew_observe::api::Store;
use sinew_wire::stream::DEAD_LETTERS;

use super::report::{Figure, Finding, State};
use super::samples::Samples;
use crate::commands::store_health::{copies, warnings};

/// The most streams that a finding names.
const NAMED: usize = 5;

/// `None` if the node does not tell.
pub(super) fn state(store: &Store) -> Option<Finding> {
    let mut problems = warnings(store);
    if let Some(damage) = &store.damage {
        problems.push(format!("{damage} (a repair needs a majority of other replicas)"));
    }

    if !store.writable? || store.replicas_differing > Some(0) {
        let problem = store.problem.as_deref().unwrap_or("the log has no leader");
        problems.insert(0, problem.trim_end_matches("; see `sinew store`").to_owned());
        return Some(Finding::new("store", State::Critical, format!("{}: see `sinew store`", problems.join("; "))));
    }

    let figures = vec![Figure::at_most("replicas_behind", store.replicas_behind? as f64, "", 0.0, None)];
    let finding = if problems.is_empty() {
        Finding::new("store", State::Ok, copies(store))
    } else {
        Finding::new("store", State::Warning, problems.join(", "))
    };
    Some(Finding { figures, ..finding })
}

/// It is no warning, because the operator has asked for it.
pub(super) fn retired(store: &Store) -> Option<Finding> {
    let text = "this node is retired, and takes no replica until `sinew store add` names it";
    store.retired.then(|| Finding::new("retired", State::Ok, text))
}

/// The stores that the node had before it joined its realm.
pub(super) fn set_aside(directories: &[String]) -> Option<Finding> {
    let directory = directories.first()?;
    let is_plain = directory.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    let argument = if is_plain { directory.to_owned() } else { format!("'{}'", directory.replace('\'', r"'\''")) };

    let text = format!(
        "the data that this node has stored in another realm, or before it joined this one, is set aside: to use it here, \
         run `sinew stream import {argument}` on this node's host. Delete that directory only if no realm needs it"
    );
    Some(Finding::new("former_store", State::Warning, text))
}

/// A node without a replica knows only their number.
pub(super) fn full_streams(store: Option<&Store>, samples: &Samples) -> Option<Finding> {
    let rows: Vec<_> = samples.rows("sinew_stream_full", "stream").collect();
    let names: Vec<_> = rows.iter().filter(|(_, full)| *full > 0.0).map(|(name, _)| *name).collect();
    let count = if rows.is_empty() { store?.full_streams? as usize } else { names.len() };

    let subject = match (count, names.len()) {
        (0, _) => return None,
        (1, 0) => "1 stream is".to_owned(),
        (_, 1) => format!("the stream {} is", names.concat()),
        (_, 2..=NAMED) => format!("the streams {} are", names.join(", ")),
        _ => format!("{count} streams are"),
    };
    Some(Finding::new("streams", State::Warning, format!("{subject} full: see `sinew stream ls`")))
}

/// They stay until somebody drops them, but are no fault of this node. Only a node with a replica knows them.
pub(super) fn dead_letters(samples: &Samples) -> Option<Finding> {
    let (_, count) = samples.rows("sinew_stream_messages", "stream").find(|(name, _)| *name == DEAD_LETTERS)?;
    let letters = if count > 1.0 { "dead letters" } else { "dead letter" };
    (count > 0.0).then(|| Finding::new("dead_letters", State::Ok, format!("{count} {letters}: see `sinew queue ls`")))
}

/// Mirrors and streams with sources that copy nothing. Only a node with a replica knows them.
pub(super) fn stalled_sources(samples: &Samples) -> Option<Finding> {
    let mut stalled = samples.rows("sinew_stream_source_stalled", "stream").filter(|(_, value)| *value > 0.0);
    let (first, _) = stalled.next()?;

    let subject = match stalled.count() {
        0 => format!("the copy {first} is"),
        others => format!("the copies {first} and {others} more are"),
    };
    Some(Finding::new("sources", State::Warning, format!("{subject} stalled: see `sinew stream info {first}`")))
}

/// Schedules that add nothing, because their owner was revoked or lacks a permission. Only a node with a replica knows them.
pub(super) fn paused_schedules(samples: &Samples) -> Option<Finding> {
    let rows = samples.rows("sinew_stream_schedules_paused", "stream").filter(|(_, count)| *count > 0.0);
    let (streams, counts): (Vec<_>, Vec<_>) = rows.unzip();

    let place = match streams.len() {
        0 => return None,
        1..=NAMED => streams.join(", "),
        many => format!("{many} streams"),
    };
    let subject = match counts.iter().sum::<f64>() as u64 {
        1 => format!("1 schedule of {place} is paused"),
        count => format!("{count} schedules of {place} are paused"),
    };
    Some(Finding::new("schedules", State::Warning, format!("{subject}: `sinew queue schedules` says why")))
}
