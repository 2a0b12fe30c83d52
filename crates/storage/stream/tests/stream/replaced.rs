//! Downloads of replaced objects.

use bytes::BytesMut;
use sinew_wire::encode_header;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{
    Fetch, Operation, Put, Response, Rollup, StreamConfig, StreamDefinition, StreamRules, WhenFull,
};

use crate::support::{TestLog, fetch, on};

fn store() -> TestLog {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    let mut config = StreamConfig::new("s", ["$O.s.>"]);
    config.keep_bytes = Some(3_500);
    config.full = WhenFull::Refuse;

    let rules = StreamRules { alias: "s".to_owned(), allow_rollup: true, ..StreamRules::default() };
    let definition = StreamDefinition { config, rules, exists: true, next_seq: 0 };
    assert_eq!(log.execute(Operation::Define(Box::new(definition)), &[]), Response::Done);
    log
}

fn describe(log: &mut TestLog, replaces: Option<&str>) {
    let mut headers = BytesMut::new();
    if let Some(upload) = replaces {
        encode_header("Sinew-Replaces", upload.as_bytes(), &mut headers).unwrap();
    }
    let mut entries = BytesMut::new();
    Entry { id: &[], headers: &headers, payload: b"{}" }.encode(&mut entries);

    let put = Box::new(Put { rollup: Some(Rollup::Topic), ..Put::default() });
    assert!(matches!(log.execute(Operation::Put(on("$O.s.M.name"), put), &entries), Response::Appended(_)));
}

/// Stores a version of 1,000 bytes for each upload, a second apart.
fn with_versions(uploads: &[&str]) -> TestLog {
    let mut log = store();
    let mut former = None;
    for &upload in uploads {
        log.wait(1_000);
        assert!(matches!(log.append(on(&format!("$O.s.C.{upload}")), "", &[[0_u8; 1_000]]), Response::Appended(_)));
        describe(&mut log, former);
        if let Some(former) = former.replace(upload) {
            log.purge(&format!("$O.s.C.{former}"), 0, u64::MAX, u64::MAX);
        }
    }
    log
}

fn chunks(log: &TestLog, upload: &str) -> usize {
    let topics = vec![format!("$O.s.C.{upload}")];
    let download = Fetch { topics, filtered: true, ..fetch(1) };
    log.state.fetch(&download).unwrap().pieces.len()
}

#[test]
fn only_its_download_sees_a_replaced_version_and_only_for_an_hour() {
    let mut log = with_versions(&["a", "b"]);
    log.wait(3_599_999);
    assert_eq!(["a", "b", "*"].map(|upload| chunks(&log, upload)), [1, 1, 1]);
    assert_eq!(log.state.replaced().blocks().len(), 1);

    log.wait(1);
    assert_eq!(["a", "b"].map(|upload| chunks(&log, upload)), [0, 1]);
    assert!(log.state.replaced().blocks().is_empty());
}

#[test]
fn the_oldest_version_gives_way_to_the_limit_and_to_the_disk() {
    let uploads = ["a", "b", "c", "d"];
    let mut log = with_versions(&uploads);
    assert_eq!(uploads.map(|upload| chunks(&log, upload)), [0, 1, 1, 1]);

    log.state.shrink_replaced(1_500);
    assert_eq!(uploads.map(|upload| chunks(&log, upload)), [0, 0, 1, 1]);
}

#[test]
fn all_versions_end_with_their_object() {
    let endings: [fn(&mut TestLog); 3] = [
        |log| describe(log, None),
        |log| assert_eq!(log.purge("$O.s.>", 0, u64::MAX, u64::MAX).0, 2),
        |log| assert_eq!(log.execute(Operation::Remove("s".to_owned()), &[]), Response::Done),
    ];
    for end in endings {
        let mut log = with_versions(&["a", "b", "c"]);
        assert_eq!(log.state.replaced().blocks().len(), 2);
        end(&mut log);
        assert_eq!(log.state.replaced().bytes(), 0);
    }
}
