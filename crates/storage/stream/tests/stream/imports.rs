//! What format 7 has added to imports.

use sinew_stream::{PLAIN_WRITES_FORMAT, REPLIES_FORMAT};
use sinew_wire::stream::{Import, ImportRole, Imported, Label, Operation, Response, StreamConfig};

use crate::support::{CLIENT, TestLog, entries, on};

fn import(log: &mut TestLog, source: (u64, u64), seq: u64, topic: &str, role: ImportRole) -> Response {
    let label =
        Label { topic: topic.into(), publisher: CLIENT.peer, ttl_ms: 0, delay_ms: 0, deleted: false, source: None };
    let message = Some(Imported { label, time_ms: log.now, role });
    let import = Import { stream: "s".into(), stream_id: 1, source, after: seq - 1, seq, message };
    log.execute(Operation::Import(import.into()), &entries(&seq.to_string(), &[seq.to_string()]))
}

fn written_to(format: u8) -> TestLog {
    let mut config = StreamConfig::new("s", ["s.>"]);
    config.keep_last = Some(5);

    let mut log = TestLog::with(config);
    log.state.switch_format(format);
    log.append(on("s.own"), "", &["own"]);
    log
}

fn payloads(log: &TestLog) -> String {
    log.read_all(1).into_iter().map(|(_, payload)| payload).collect::<Vec<_>>().join(" ")
}

#[test]
fn only_format_7_takes_earlier_values_former_topics_and_ids() {
    for (format, expected) in [(PLAIN_WRITES_FORMAT, "own 2 again"), (REPLIES_FORMAT, "own 1 2 3")] {
        let mut log = written_to(format);
        import(&mut log, (1, 1), 1, "s.a", ImportRole::History);
        import(&mut log, (1, 1), 2, "s.a", ImportRole::Value);
        import(&mut log, (1, 1), 3, "former", ImportRole::Value);
        log.append(on("s.a"), "2", &["again"]);
        assert_eq!(payloads(&log), expected);
    }
}

#[test]
fn a_value_that_is_written_during_the_import_stays_the_last() {
    let mut log = written_to(REPLIES_FORMAT);
    import(&mut log, (1, 1), 1, "s.a", ImportRole::History);
    log.append(on("s.a"), "", &["new"]);
    import(&mut log, (1, 1), 2, "s.a", ImportRole::History);
    import(&mut log, (1, 1), 3, "s.a", ImportRole::Value);
    assert_eq!(payloads(&log), "own 1 new");
}

#[test]
fn a_stream_in_use_takes_nothing_from_a_server() {
    let response = import(&mut written_to(REPLIES_FORMAT), Import::SERVER, 2, "s.a", ImportRole::Message);
    assert!(matches!(response, Response::Rejected(problem) if problem.to_string().contains("not being imported")));
}
