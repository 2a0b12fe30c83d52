//! The setting `replies`, in the log and in a snapshot.

use sinew_stream::{MemoryTables, PLAIN_WRITES_FORMAT, REPLIES_FORMAT, State};
use sinew_wire::stream::{Breach, Operation, Replies, Response, StreamConfig};

use crate::formats::stored;
use crate::support::TestLog;

fn set_always(format: u8) -> (TestLog, Response) {
    let mut log = TestLog::with(StreamConfig::new("s", ["s"]));
    log.state.switch_format(format);
    let response = log.execute(Operation::SetReplies { stream: "s".to_owned(), replies: Replies::Always }, &[]);
    (log, response)
}

#[test]
fn an_earlier_format_keeps_the_default() {
    let (log, response) = set_always(PLAIN_WRITES_FORMAT);
    assert_eq!(response, Response::Rejected(Breach::Format.into()));
    assert!(matches!(log.state.replies("s"), Ok(Response::Replies(_, Replies::IfUnanswered))));
}

#[test]
fn the_replies_of_format_7_are_still_read_and_written() {
    let (log, response) = set_always(REPLIES_FORMAT);
    assert_eq!(response, Response::Done);
    assert_eq!((log.batches.concat(), log.state.snapshot()), (stored("batch-7-replies"), stored("snapshot-7-replies")));

    let state = State::restore(&stored("snapshot-7-replies"), Box::<MemoryTables>::default(), &mut || {}).unwrap();
    assert!(matches!(state.replies("s"), Ok(Response::Replies(_, Replies::Always))));
}
