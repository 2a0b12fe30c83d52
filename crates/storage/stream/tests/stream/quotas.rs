//! Streams and consumers count against the quotas of their login, also after a restart.

use sinew_stream::{Account, Item, MemoryTables, PLAIN_WRITES_FORMAT, State};
use sinew_wire::Quota;
use sinew_wire::stream::{ConsumerRef, Operation, Response, Start, StreamConfig};

use crate::formats::stored;
use crate::support::{CLIENT, TestLog};

/// Creates a stream and a consumer of this name. Returns the quotas that refuse them.
fn create(log: &mut TestLog, login: &str, name: &str) -> [Option<Quota>; 2] {
    let consumer = ConsumerRef { name: name.to_owned(), ..log.consumer.clone() };
    let consume =
        Operation::Consume { consumer, filtered: false, start: Start::First, ack_wait: None, max_deliveries: None };

    [Operation::Create(StreamConfig::new(name, [name])), consume].map(|operation| {
        let account = Box::new(Account { login: login.to_owned(), streams: Some(1), consumers: Some(1), stored: None });
        match log.respond(&Item::Charged { client: CLIENT, sequence: None, operation, account }, &[]) {
            Response::Done => None,
            Response::Rejected(rejection) => Some(rejection.quota().unwrap().quota),
            other => panic!("{other:?}"),
        }
    })
}

#[test]
fn the_logins_of_format_6_are_still_read_and_written() {
    let mut log = TestLog::with(StreamConfig::new("s", ["s"]));
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    assert_eq!(create(&mut log, "anna", "a"), [None; 2]);
    assert_eq!(log.batches.concat(), stored("batch-6-quotas"));
    assert_eq!(log.state.snapshot(), stored("snapshot-6-quotas"));

    log.state = State::restore(&stored("snapshot-6-quotas"), Box::<MemoryTables>::default(), &mut || {}).unwrap();
    log.state.switch_format(PLAIN_WRITES_FORMAT);
    assert_eq!(create(&mut log, "anna", "a"), [None; 2], "they exist");
    assert_eq!(create(&mut log, "anna", "b"), [Some(Quota::Streams), Some(Quota::Consumers)]);
    assert_eq!(create(&mut log, "ben", "b"), [None; 2]);

    log.execute(Operation::RemoveConsumer { stream: "s".to_owned(), name: "a".to_owned() }, &[]);
    assert_eq!(create(&mut log, "anna", "c"), [Some(Quota::Streams), None]);
}
