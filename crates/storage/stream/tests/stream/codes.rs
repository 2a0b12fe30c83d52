//! The rules of format 9.

use sinew_stream::{CODES_FORMAT, ClockReading, FIRST_DATE, Item, MemoryTables, OWNERS_FORMAT, State, Tables, Witness};
use sinew_wire::codec;
use sinew_wire::stream::{
    Append, CopyDirection, DEAD_LETTERS, Fetch, Operation, Purge, Rejection, Replies, Response, StreamConfig,
    StreamInfo, Verdict,
};

use crate::formats::stored;
use crate::jobs::listed;
use crate::support::{CLIENT, TestLog, fetch, on, scope};

const DAY: u64 = 86_400_000;
const JOB: &str = "$queue.s.key";

fn log_of(format: u8, config: StreamConfig) -> TestLog {
    let mut log = TestLog::with(config);
    log.state.switch_format(format);
    log.now = FIRST_DATE + 1_000 * DAY;

    // An election leaves a gap in the indexes of the batches.
    log.batches.push(Default::default());
    log
}

fn info(log: &TestLog, name: &str) -> StreamInfo {
    log.state.streams().find(|stream| stream.config.name == name).unwrap()
}

fn create(log: &mut TestLog, config: StreamConfig) {
    assert_eq!(log.execute(Operation::Create(config), &[]), Response::Done);
}

/// The log was off for ten days, and the operator says so.
fn confirm_pause(log: &mut TestLog) {
    let offset = 10 * DAY as i64;
    for (pause_ms, witness) in [(10 * DAY, None), (0, Some(Witness::Operator))] {
        log.now += 1;
        log.respond(&Item::Clock(ClockReading { offset, pause_ms, witness }), &[]);
        log.restart();
    }
}

fn wait_days(log: &mut TestLog, days: u64) {
    log.wait(days * DAY);
    log.restart();
    log.settle();
}

#[test]
fn a_new_stream_answers_every_request_and_an_existing_one_keeps_its_setting() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::new("s", ["s"]));
    create(&mut log, StreamConfig::new("s", ["s"]));
    create(&mut log, StreamConfig::new("new", ["new"]));

    assert!(matches!(log.state.replies("s"), Ok(Response::Replies(_, Replies::IfUnanswered))));
    assert!(matches!(log.state.replies("new"), Ok(Response::Replies(_, Replies::Always))));
}

#[test]
fn dead_letters_have_no_limits_and_those_of_format_8_lose_them() {
    let limits = |log: &TestLog| {
        let config = info(log, DEAD_LETTERS).config;
        (config.keep, config.keep_count)
    };

    let mut log = log_of(CODES_FORMAT, StreamConfig::new("s", ["s"]));
    create(&mut log, StreamConfig::queue("q"));
    assert_eq!(limits(&log), (None, None));

    let mut log = log_of(OWNERS_FORMAT, StreamConfig::queue("s"));
    assert_eq!(limits(&log).1, Some(1_000_000));
    assert_eq!(log.execute(Operation::Update(log.state.lasting_dead_letters().unwrap()), &[]), Response::Done);
    assert_eq!((limits(&log), log.state.lasting_dead_letters()), ((None, None), None));
}

#[test]
fn delays_are_due_at_their_real_times_after_a_confirmed_pause() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::queue("s"));
    for days in [8, 12].into_iter().cycle().take(6_000) {
        log.append(Append { delay_ms: days * DAY, ..on(JOB) }, "", &[days.to_string()]);
    }
    confirm_pause(&mut log);
    log.append(Append { delay_ms: 3 * DAY, ..on(JOB) }, "", &["later"]);
    log.settle();

    let due = |log: &mut TestLog| {
        let mut jobs = Vec::new();
        while let page @ [_, ..] = &log.pull(1, log.batches.len() as u64, 1_000)[..] {
            page.iter().for_each(|(seq, _)| log.ack(1, Verdict::Done, *seq));
            jobs.extend(page.iter().map(|(_, text)| text.clone()));
        }
        jobs
    };
    assert_eq!(due(&mut log), ["8"; 3_000]);
    wait_days(&mut log, 1);
    assert!(due(&mut log).is_empty());
    wait_days(&mut log, 1);
    assert_eq!(due(&mut log), ["12"; 3_000]);
    wait_days(&mut log, 1);
    assert_eq!(due(&mut log), ["later"]);
}

#[test]
fn times_to_live_end_at_their_real_times_after_a_confirmed_pause() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::new("s", ["s.>"]));
    for days in [8, 12].into_iter().cycle().take(20_000) {
        log.append(Append { ttl_ms: days * DAY, ..on("s.a") }, "", &["x"]);
    }
    confirm_pause(&mut log);

    // The review has not come to the last message yet.
    assert_eq!(log.purge("s.a", 20_000, 20_000, 1).0, 1);
    log.settle();
    assert_eq!(info(&log, "s").messages, 9_999);
    wait_days(&mut log, 1);
    assert_eq!(info(&log, "s").messages, 9_999);
    log.now += 1_000;
    wait_days(&mut log, 1);
    assert_eq!((info(&log, "s").messages, log.state.next_due()), (0, None));
    assert_eq!(log.entries(), 2, "only the notes of the erasure are left");
}

#[test]
fn a_stream_that_is_created_after_a_recovery_skips_ahead_unless_it_copies() {
    for clock_ms in [1, FIRST_DATE, 1 << 43] {
        let mut log = log_of(CODES_FORMAT, StreamConfig::new("s", ["s"]));
        log.append(on("s"), "", &["kept"]);
        log.state.renew_stream_ids(clock_ms);
        log.state.skip_ahead(clock_ms);
        log.restart();

        create(&mut log, StreamConfig::new("lost", ["lost"]));
        let Response::Appended(first) = log.append(on("lost"), "", &["new"]) else { panic!("refused") };
        assert!((1_000_000_000..1 << 53).contains(&first.first_seq), "{first:?}");
        assert!(info(&log, "s").last_seq < 1 << 53);

        create(&mut log, StreamConfig::new("copy", ["copy"]));
        let copy = Operation::SetCopy { stream: "copy".to_owned(), direction: Some(CopyDirection::FromHub) };
        assert_eq!((log.execute(copy, &[]), info(&log, "copy").last_seq), (Response::Done, 0));
    }
}

#[test]
fn a_purge_deletes_the_keys_of_a_bucket() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::bucket("s"));
    for key in ["a", "b", "gone"] {
        log.append(on(&format!("$kv.s.{key}")), "", &["value"]);
    }
    log.append(Append { delete: true, ..on("$kv.s.gone") }, "", &[""]);

    let purge = |log: &mut TestLog| {
        let through = info(log, "s").last_seq;
        log.execute(Operation::Purge(Purge { scope: scope("$kv.s.>"), from: 1, through, limit: u64::MAX }), &[]);

        let pieces = log.state.fetch(&Fetch { from: through + 1, ..fetch(1) }).unwrap().pieces;
        let labels = pieces.iter().map(|piece| piece.extract(&[], &mut Vec::new()).label);
        labels.map(|label| (label.topic, label.deleted)).collect::<Vec<_>>()
    };
    assert_eq!(purge(&mut log), [("$kv.s.a".to_owned(), true), ("$kv.s.b".to_owned(), true)]);
    assert_eq!((purge(&mut log), info(&log, "s").messages), (vec![], 0));
}

/// Fails the first job with the store's refusal, as a leader proposes that or as a client has sent it.
fn fail_for_full_disks(log: &mut TestLog, is_excused: bool) {
    log.wait(5_000);
    assert_eq!(log.pull(1, log.batches.len() as u64, 1).len(), 1);

    let error = format!("exit status 1: sinew: {}", Rejection::DiskFull);
    let fail =
        Operation::Fail { consumer: log.consumer.clone(), worker: 1, seq: 1, verdict: Verdict::Retry(None), error };
    let mut item = Item::Unnumbered(CLIENT.peer, fail);
    item.excuse_full_disks(|| is_excused);
    assert_eq!(log.respond(&item, &[]), Response::Done);
}

#[test]
fn only_the_code_excuses_an_attempt() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::queue("s"));
    log.append(on(JOB), "", &["job"]);

    for (is_excused, attempts) in [(true, 0), (false, 1), (true, 1)] {
        fail_for_full_disks(&mut log, is_excused);
        assert_eq!(listed(&log, None)[0].attempts, attempts);
    }
}

#[test]
fn the_code_and_the_review_of_delays_are_still_read_and_written() {
    let mut log = log_of(CODES_FORMAT, StreamConfig::queue("s"));
    log.append(on(JOB), "", &["job"]);
    fail_for_full_disks(&mut log, true);
    log.append(Append { delay_ms: 8 * DAY, ..on(JOB) }, "", &["delayed"]);
    confirm_pause(&mut log);

    let mut rows = Vec::new();
    log.state.tables().scan(&[], &[0xFF], &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    });
    let written = [log.batches.concat(), log.state.snapshot(), codec::encode(&rows)];
    let files = ["batch", "snapshot", "tables"].map(|part| stored(&format!("{part}-9")));
    assert_eq!(written, files);

    let mut tables = Box::<MemoryTables>::default();
    rows.iter().for_each(|(key, value)| tables.insert(key, value));
    log.state = State::restore(&files[1], tables, &mut || {}).unwrap();
    log.state.switch_format(CODES_FORMAT);
    log.settle();
    assert_eq!(log.pull(1, 100, 10), [(2, "delayed".to_owned())]);
}
