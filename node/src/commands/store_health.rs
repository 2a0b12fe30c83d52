//! Puts the field `store` of a readiness report into words, for `check` and `doctor`.

use serde_json::Value;

/// What needs attention, although messages may still be stored.
pub(super) fn warnings(store: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    match store["replicas_behind"].as_u64() {
        None | Some(0) => {}
        Some(1) => warnings.push("1 replica is down or behind".to_owned()),
        Some(count) => warnings.push(format!("{count} replicas are down or behind")),
    }

    if store["replicas_missing"].as_u64() > Some(0) {
        warnings.push(format!("{} (add a node, or see `sinew store want`)", copies(store)));
    }

    for (field, fault) in [("stalled_disks", "hangs"), ("full_disks", "is full"), ("low_disks", "is nearly full")] {
        let names = store[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        warnings.extend(names.map(|name| format!("the disk of {name} {fault}")));
    }

    if store["time_unconfirmed"] == true {
        warnings.push("retention by age waits, because the clock has jumped ahead (see `sinew store`)".to_owned());
    }

    warnings.extend(store["second_log_on"].as_str().map(|nodes| format!("a second log is on {nodes}")));
    warnings
}

/// How many copies there are.
pub(super) fn copies(store: &Value) -> String {
    match (store["replicas"].as_u64(), store["replicas_missing"].as_u64()) {
        (None, _) => "no replica is down or behind".to_owned(),
        (Some(count), Some(missing @ 1..)) => format!("the store has {count} of {} wanted copies", count + missing),
        (Some(1), _) => "the store has a single copy".to_owned(),
        (Some(count), _) => format!("the store has {count} copies"),
    }
}
