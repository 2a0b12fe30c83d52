//! Schedules, with the test in the leader's place.

use sinew_stream::{Item, MemoryTables, OWNERS_FORMAT, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, State, Tables, Tick};
use sinew_wire::codec;
use sinew_wire::stream::{
    Breach, Operation, OwnerKind, PAUSED_MS, Put, Rejection, Response, Schedule, ScheduleOwner, SchedulePut, Sequence,
    StreamConfig, StreamDefinition, StreamRules, Timing,
};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog, entries, on};

fn queue(format: u8) -> TestLog {
    let mut config = StreamConfig::queue("q");
    config.keep_count = Some(2);

    let mut log = TestLog::with(config);
    log.state.switch_format(format);
    log
}

fn set(log: &mut TestLog, name: &str, every: u64) -> Response {
    let schedule = Schedule { first_ms: log.now + every, ..Schedule::new(Timing::Every(every), "$queue.q.5".into()) };
    log.execute(Operation::Schedule { stream: "q".into(), name: name.into(), schedule: Some(schedule.into()) }, &[])
}

fn plan(log: &TestLog) -> Item {
    let due = log.state.due_schedules(1, log.now, (0, 0), 1).pop().expect("a schedule is due");
    Item::Tick(Box::new(Tick { next: Some(log.now + 1_000), ..due.tick }))
}

fn fires(log: &mut TestLog, tick: &Item) -> bool {
    log.respond(tick, &entries("", &["job"])) == Response::Done
}

#[test]
fn a_tick_fires_once_whoever_proposes_it() {
    let mut log = queue(REPLIES_FORMAT);
    set(&mut log, "a", 1_000);
    log.wait(999);
    assert!(log.state.due_schedules(1, log.now, (0, 0), 1).is_empty());

    log.wait(1);
    let tick = plan(&log);
    assert!(fires(&mut log, &tick));
    log.restart();
    assert!(!fires(&mut log, &tick));
    assert_eq!((log.read_all(1).len(), log.state.next_tick(1)), (1, Some(3_000)));
}

#[test]
fn a_tick_from_before_a_change_or_an_outage_is_planned_again() {
    let mut log = queue(REPLIES_FORMAT);
    set(&mut log, "a", 1_000);
    log.wait(1_000);

    let tick = plan(&log);
    set(&mut log, "a", 1_000);
    assert!(!fires(&mut log, &tick));

    let tick = plan(&log);
    log.wait(60_000);
    assert!(!fires(&mut log, &tick));
    assert_eq!(log.state.next_tick(1), Some(2_000));
}

#[test]
fn a_full_queue_keeps_the_tick_due() {
    let mut log = queue(REPLIES_FORMAT);
    set(&mut log, "a", 1_000);
    for expected in [Response::Done, Response::Done, Response::Rejected(Rejection::Full("q".into()))] {
        log.wait(1_000);
        assert_eq!(log.respond(&plan(&log), &entries("", &["job"])), expected);
    }
    assert_eq!(log.state.next_tick(1), Some(log.now));
}

#[test]
fn only_a_large_step_back_of_the_clock_needs_a_new_plan() {
    let mut log = queue(REPLIES_FORMAT);
    log.wait(100_000);
    set(&mut log, "a", 1_000);
    assert_eq!([0, 10_000, 10_001].map(|step| log.state.rewound_schedules(1, log.now - step, 9).len()), [0, 0, 1]);
}

#[test]
fn schedules_are_listed_in_pages_and_go_with_their_queue() {
    let mut log = queue(REPLIES_FORMAT);
    for name in ["a", "b", "c", "a"] {
        assert_eq!(set(&mut log, name, 1_000), Response::Done);
    }

    let first = log.state.schedules("q", 0, 2, |_, _, _| {}).unwrap();
    let second = log.state.schedules("q", first.next.unwrap(), 2, |_, _, _| {}).unwrap();
    let names: Vec<_> = first.schedules.iter().chain(&second.schedules).map(|it| it.name.as_str()).collect();
    assert_eq!((names, second.next), (vec!["b", "c", "a"], None));

    log.execute(Operation::Remove("q".into()), &[]);
    log.settle();
    assert_eq!(log.entries(), 0);
}

#[test]
fn an_earlier_format_has_none() {
    assert_eq!(set(&mut queue(PLAIN_WRITES_FORMAT), "a", 1_000), Response::Rejected(Breach::Format.into()));
}

/// A log with every kind of timing and a tick.
fn sample() -> TestLog {
    let mut log = queue(REPLIES_FORMAT);
    set(&mut log, "a", 1_000);
    log.wait(1_000);
    let tick = plan(&log);
    assert!(fires(&mut log, &tick));

    let rules = StreamRules { alias: "s".into(), allow_rollup: true, ..StreamRules::default() };
    let definition = StreamDefinition { config: StreamConfig::new("s", ["s.>"]), rules, exists: false, next_seq: 0 };
    log.execute(Operation::Define(definition.into()), &[]);

    let daily = Timing::Cron { pattern: "@daily".into(), zone: "UTC".into() };
    for (topic, timing) in [("s.a", Timing::At(9_000)), ("s.b", daily)] {
        let starts = Schedule { first_ms: 9_000, source: Some("s.in".into()), ..Schedule::new(timing, "s.out".into()) };
        let change = SchedulePut { put: Put::default(), starts: Some(starts), ends: Some("s.c".into()) };
        log.execute(Operation::PutSchedule(on(topic), change.into()), &entries("", &["body"]));
    }
    log
}

#[test]
fn the_schedules_of_format_7_are_still_read_and_written() {
    let log = sample();
    let mut rows = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    });

    let files = ["batch", "snapshot", "tables"].map(|part| stored(&format!("{part}-7-schedules")));
    assert_eq!([log.batches.concat(), log.state.snapshot(), codec::encode(&rows)], files);

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    let state = State::restore(&files[1], tables, &mut || {}).unwrap();
    assert_eq!(["q", "s"].map(|name| state.schedules(name, 0, 9, |_, _, _| {}).unwrap().schedules.len()), [1, 2]);
}

fn owner(name: &str, kind: OwnerKind) -> ScheduleOwner {
    ScheduleOwner { name: name.into(), kind, ids: vec![CLIENT.peer], rate: Some(1_024) }
}

/// The client's write with this number, which sets a schedule for each second.
fn owned(log: &TestLog, name: &str, number: u64, owner: ScheduleOwner) -> Item {
    let schedule = Schedule { first_ms: log.now + 1_000, ..Schedule::new(Timing::Every(1_000), "$queue.q.5".into()) };
    let operation = Operation::Schedule { stream: "q".into(), name: name.into(), schedule: Some(schedule.into()) };
    let sequence = Sequence { number, previous: number - 1, oldest: 1 };
    Item::Write { client: CLIENT, session: 7, sequence, operation }.with_owner(|| Some(owner))
}

fn pause(log: &mut TestLog, login: &str) -> usize {
    let (found, _) = log.state.schedules_to_pause(1, 0, 9, |owner| owner.name == login);
    for due in &found {
        let tick = Tick { next: Some(PAUSED_MS), ..due.tick.clone() };
        assert_eq!(log.respond(&Item::Tick(Box::new(tick)), &[]), Response::Done);
    }
    found.len()
}

fn owners(state: &State) -> Vec<(Option<String>, bool)> {
    let page = state.schedules("q", 0, 9, |_, _, _| {}).unwrap();
    page.schedules.iter().map(|schedule| (schedule.owner.clone(), schedule.is_paused())).collect()
}

#[test]
fn a_paused_schedule_waits_until_it_is_set_again() {
    let mut log = queue(OWNERS_FORMAT);
    let by_anna = owned(&log, "a", 1, owner("anna", OwnerKind::Tls));
    assert_eq!(log.respond(&by_anna, &[]), Response::Done);
    assert_eq!([pause(&mut log, "ben"), pause(&mut log, "anna"), pause(&mut log, "anna")], [0, 1, 0]);

    // The client repeats its write after an election.
    log.wait(60_000);
    assert_eq!(log.respond(&by_anna, &[]), Response::Done);
    assert!(log.state.due_schedules(1, log.now, (0, 0), 1).is_empty());
    assert_eq!((owners(&log.state), log.state.paused_count(1)), (vec![(Some("anna".into()), true)], 1));

    log.respond(&owned(&log, "a", 2, owner("ben", OwnerKind::Tls)), &[]);
    assert_eq!((owners(&log.state), log.state.paused_count(1)), (vec![(Some("ben".into()), false)], 0));
    assert_eq!(log.state.next_tick(1), Some(log.now + 1_000));
}

#[test]
fn format_7_has_schedules_but_no_owners() {
    let mut log = queue(REPLIES_FORMAT);
    let item = owned(&log, "a", 1, owner("anna", OwnerKind::Tls));
    assert_eq!(log.respond(&item, &[]), Response::Rejected(Breach::Format.into()));

    assert_eq!(set(&mut log, "a", 1_000), Response::Done);
    log.state.switch_format(OWNERS_FORMAT);
    assert_eq!((pause(&mut log, "anna"), owners(&log.state)), (0, vec![(None, false)]));
}

#[test]
fn the_owners_of_format_8_are_still_read_and_written() {
    let kinds = [
        ("line", OwnerKind::Line { revocations: 2 }),
        ("invited", OwnerKind::Invited),
        ("token", OwnerKind::Token { claims: "groups\0staff\0".into() }),
        ("tls", OwnerKind::Tls),
        ("key", OwnerKind::Key),
        ("local", OwnerKind::Shared),
    ];
    let mut log = queue(OWNERS_FORMAT);
    for (number, (name, kind)) in (1..).zip(kinds) {
        assert_eq!(log.respond(&owned(&log, name, number, owner(name, kind)), &[]), Response::Done);
    }
    pause(&mut log, "token");

    let mut rows = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    });

    let files = ["batch", "snapshot", "tables"].map(|part| stored(&format!("{part}-8-owners")));
    assert_eq!([log.batches.concat(), log.state.snapshot(), codec::encode(&rows)], files);

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    let state = State::restore(&files[1], tables, &mut || {}).unwrap();

    let logins = [Some("line"), Some("invited"), Some("token"), Some("tls"), Some("key"), None];
    assert_eq!(owners(&state), logins.map(|login| (login.map(str::to_owned), login == Some("token"))));
}
