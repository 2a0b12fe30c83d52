//! Puts the field `store` of a readiness report into words, for `check` and `doctor`.

use sinew_observe::api::Store;

/// What needs attention, although messages may still be stored.
pub(super) fn warnings(store: &Store) -> Vec<String> {
    let mut warnings = Vec::new();
    match store.replicas_behind {
        None | Some(0) => {}
        Some(1) => warnings.push("1 replica is down or behind".to_owned()),
        Some(count) => warnings.push(format!("{count} replicas are down or behind")),
    }

    if store.replicas_missing > Some(0) {
        warnings.push(format!("{} (add a node, or see `sinew store want`)", copies(store)));
    }

    let disks = [(&store.stalled_disks, "hangs"), (&store.full_disks, "is full"), (&store.low_disks, "is nearly full")];
    for (names, fault) in disks {
        warnings.extend(names.iter().map(|name| format!("the disk of {name} {fault}")));
    }

    if store.time_unconfirmed {
        warnings.push("retention by age waits, because the clock has jumped ahead (see `sinew store`)".to_owned());
    }

    warnings.extend(store.second_log_on.as_ref().map(|nodes| format!("a second log is on {nodes}")));
    warnings
}

/// How many copies there are.
pub(super) fn copies(store: &Store) -> String {
    match (store.replicas, store.replicas_missing) {
        (None, _) => "no replica is down or behind".to_owned(),
        (Some(count), Some(missing @ 1..)) => format!("the store has {count} of {} wanted copies", count + missing),
        (Some(1), _) => "the store has a single copy".to_owned(),
        (Some(count), _) => format!("the store has {count} copies"),
    }
}
