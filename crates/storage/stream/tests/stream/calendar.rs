//! Setting a clock changes dates and no ages. A long pause counts once it is confirmed.

use proptest::prelude::*;
use sinew_stream::{CALENDAR_FORMAT, ClockReading, FIRST_DATE, Item, MemoryTables, State, Witness};
use sinew_wire::stream::{Append, Fetch, StreamConfig};

use crate::formats::stored;
use crate::support::{TestLog, fetch, on};

const DAY: u64 = 86_400_000;
const YEAR: i64 = 365 * DAY as i64;
const START: u64 = FIRST_DATE + 10 * YEAR as u64;

fn log(keep_days: u64) -> TestLog {
    let mut config = StreamConfig::new("s", ["s"]);
    config.keep = Some(std::time::Duration::from_millis(keep_days * DAY));

    let mut log = TestLog::with(config);
    log.state.switch_format(CALENDAR_FORMAT);
    log.now = START;
    log
}

fn read_clock(log: &mut TestLog, offset: i64, pause: i64, witness: Option<Witness>) {
    log.now += 1;
    log.respond(&Item::Clock(ClockReading { offset, pause_ms: pause as u64, witness }), &[]);
    log.restart();
    log.settle();
}

fn store(log: &mut TestLog, text: &str) -> u64 {
    log.now += 1;
    log.append(on("s"), "", &[text]);
    log.now
}

fn since(log: &TestLog, since_ms: u64) -> Vec<String> {
    log.read(&Fetch { since_ms, ..fetch(1) }).into_iter().map(|(_, text)| text).collect()
}

#[test]
fn wrong_dates_are_corrected_and_right_ones_stay() {
    for wrong in [-(START as i64), -3 * YEAR, YEAR] {
        let mut log = log(1);
        let before = store(&mut log, "before");
        read_clock(&mut log, wrong, 0, None);
        let during = store(&mut log, "during");
        assert_eq!(since(&log, 0), ["before", "during"]);
        read_clock(&mut log, 2 * DAY as i64, 0, None);

        assert_eq!([before, during].map(|time| log.state.calendar().date(time)), [before, during + 2 * DAY]);
        assert_eq!(since(&log, START - DAY), ["before", "during"]);
        assert_eq!(since(&log, START + DAY), ["during"]);
    }
}

#[test]
fn a_pause_ages_only_what_is_known_to_be_older() {
    for (witness, kept) in [(Witness::Clock, &["unwitnessed", "new"][..]), (Witness::Operator, &["new"])] {
        let mut log = log(90);
        read_clock(&mut log, 0, 0, Some(Witness::Clock));
        store(&mut log, "witnessed");
        read_clock(&mut log, 0, 0, None);
        store(&mut log, "unwitnessed");

        read_clock(&mut log, YEAR, YEAR, None);
        store(&mut log, "new");
        assert_eq!((since(&log, 0).len(), log.state.calendar().unconfirmed_ms()), (3, YEAR as u64));

        read_clock(&mut log, YEAR, 0, Some(witness));
        assert_eq!(since(&log, 0), kept);
        assert_eq!(log.state.calendar().unconfirmed_ms(), 0);
    }
}

#[test]
fn a_confirmed_pause_ends_times_to_live() {
    let mut log = log(1_000);
    log.append(Append { ttl_ms: 900 * DAY, ..on("s") }, "", &["long"]);
    (0..5_000).for_each(|_| _ = log.append(Append { ttl_ms: DAY, ..on("s") }, "", &["short"]));
    read_clock(&mut log, YEAR, YEAR, None);
    log.append(Append { ttl_ms: 1_000, ..on("s") }, "", &["new"]);

    read_clock(&mut log, YEAR, 0, Some(Witness::Operator));
    assert_eq!(since(&log, 0), ["long", "new"]);
}

#[test]
fn a_jump_that_is_taken_back_ages_nothing() {
    let mut log = log(1);
    store(&mut log, "kept");
    read_clock(&mut log, YEAR, YEAR, None);
    read_clock(&mut log, 0, 0, Some(Witness::Operator));
    assert_eq!(since(&log, 0), ["kept"]);
}

#[test]
fn a_pause_of_days_waits_through_a_small_step_back() {
    let pause = 3 * DAY as i64;
    let mut log = log(1);
    store(&mut log, "old");
    read_clock(&mut log, pause, pause, None);
    read_clock(&mut log, pause - 5_000, 0, None);
    assert_eq!(log.state.calendar().unconfirmed_ms(), 3 * DAY - 5_000);
    assert_eq!(since(&log, 0), ["old"]);

    read_clock(&mut log, pause - 5_000, 0, Some(Witness::Operator));
    assert!(since(&log, 0).is_empty());
}

#[test]
fn a_jump_between_two_wrong_dates_ages_nothing() {
    let mut log = log(1);
    store(&mut log, "kept");
    read_clock(&mut log, -3 * YEAR, 0, None);
    read_clock(&mut log, -YEAR, 2 * YEAR, None);
    read_clock(&mut log, 0, 0, Some(Witness::Operator));
    assert_eq!(since(&log, 0), ["kept"]);
}

#[test]
fn a_clock_that_is_right_again_at_a_start_is_no_pause() {
    let mut log = log(1);
    read_clock(&mut log, -3 * YEAR, 0, Some(Witness::Clock));
    assert_eq!(log.state.calendar().pause_until(log.now, log.now + 500), 500);
}

#[test]
fn the_eras_are_bounded() {
    let mut log = log(1);
    let first = store(&mut log, "first");
    (0..1_100).for_each(|step| read_clock(&mut log, YEAR + step * 5_000, 0, None));
    assert_eq!((log.state.calendar().eras(), log.state.calendar().date(first)), (1_024, first));
}

#[test]
fn the_calendar_of_format_6_is_still_read_and_written() {
    let mut log = log(1);
    read_clock(&mut log, YEAR, YEAR, Some(Witness::Operator));
    read_clock(&mut log, YEAR, 0, Some(Witness::Clock));
    read_clock(&mut log, 2 * YEAR, YEAR, None);
    assert_eq!([log.batches.concat(), log.state.snapshot()], ["batch-6-calendar", "snapshot-6-calendar"].map(stored));

    let restored = State::restore(&stored("snapshot-6-calendar"), Box::<MemoryTables>::default(), &mut || {}).unwrap();
    assert_eq!(restored.calendar(), log.state.calendar());
}

proptest! {
    #[test]
    fn no_steps_change_an_age(steps in prop::collection::vec((-60..60_i64, any::<bool>()), 1..8)) {
        let mut log = log(1);
        for &(years, is_witnessed) in &steps {
            read_clock(&mut log, years * YEAR, 0, is_witnessed.then_some(Witness::Clock));
            let time = store(&mut log, "x");
            let date = log.state.calendar().date(time);
            prop_assert_eq!(date, time.saturating_add_signed(years * YEAR));
            prop_assert_eq!(since(&log, date).len(), 1);
        }

        log.wait(DAY - 1_000);
        prop_assert_eq!(since(&log, 0).len(), steps.len());
        log.wait(2_000);
        prop_assert!(since(&log, 0).is_empty());
    }
}
