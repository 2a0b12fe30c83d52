//! A reader that starts at a time is told if a limit has dropped a part of its period.

use std::time::Duration;

use sinew_wire::stream::{Fetch, StreamConfig};

use crate::support::{TestLog, fetch, on};

/// Has the messages of the times 2,000 to 6,000, unless its limits have dropped them.
fn log_with(limit: impl FnOnce(&mut StreamConfig)) -> TestLog {
    let mut config = StreamConfig::new("s", ["a".to_owned()]);
    limit(&mut config);

    let mut log = TestLog::with(config);
    for _ in 0..5 {
        log.wait(1_000);
        log.append(on("a"), "", &["x"]);
    }
    log.settle();
    log
}

fn missed(log: &TestLog, from: u64, since_ms: u64) -> u64 {
    log.state.fetch(&Fetch { from, since_ms, live_after: 5, ..fetch(1) }).unwrap().page.missed
}

#[test]
fn only_a_period_that_includes_a_dropped_message_has_a_gap() {
    let mut log = log_with(|config| config.keep_count = Some(2));
    assert_eq!([1_500, 4_000, 4_001, 5_500].map(|since| missed(&log, 1, since)), [1, 1, 0, 0]);

    // A reader that the limit has overtaken gets the number, and one that is ahead of it gets nothing.
    assert_eq!([2, 4].map(|from| missed(&log, from, 1_500)), [2, 0]);

    // A snapshot has only the time of the oldest message that is left.
    log.restart();
    assert_eq!([4_000, 4_001, 5_001].map(|since| missed(&log, 1, since)), [1, 1, 0]);
}

#[test]
fn a_period_within_the_age_limit_is_whole_after_a_restart() {
    let mut log = log_with(|config| config.keep = Some(Duration::from_millis(1_900)));
    log.restart();
    assert_eq!([4_000, 4_500].map(|since| missed(&log, 1, since)), [1, 0]);
}

#[test]
fn a_purge_is_no_limit() {
    let mut log = log_with(|_| {});
    log.purge("a", 1, 3, u64::MAX);
    assert_eq!(missed(&log, 1, 1_500), 0);

    log.restart();
    assert_eq!(missed(&log, 1, 1_500), 0);
}
