//! Keeps the messages of an SDK before 0.1.7 from expiring early. It cuts a time to live to 49.7 days.

use std::sync::Once;

use sinew_wire::stream::{Append, Operation, Request};
use sinew_wire::ttl;
use tracing::warn;

/// Removes each time to live that was cut, since nobody knows how long it was.
pub(super) fn remove_cut(request: &mut Request) {
    match request {
        Request::Write(_, operation) => remove_from(operation),
        Request::Series(series) => series.writes.iter_mut().for_each(|(operation, _)| remove_from(operation)),
        _ => {}
    }
}

fn remove_from(operation: &mut Operation) {
    match operation {
        Operation::Append(append) | Operation::Put(append, _) => remove(append),
        Operation::Commit(transaction) => transaction.parts.iter_mut().for_each(|part| remove(&mut part.append)),
        _ => {}
    }
}

fn remove(append: &mut Append) {
    static WARNED: Once = Once::new();

    if append.ttl_ms == u64::from(ttl::LONG) {
        append.ttl_ms = 0;
        WARNED.call_once(|| {
            warn!(
                topic = append.topic,
                "a client before 0.1.7 cannot send a time to live above 49 days, so its message is stored without one"
            );
        });
    }
}
