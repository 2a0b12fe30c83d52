//! The stream requests and responses of durable publishers, readers, buckets, workers and transactions.

use std::fmt::Debug;

use bytes::BytesMut;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sinew_wire::HEADER_LEN;
use sinew_wire::stream::{self, Rejection, Request, Response, Start, StreamLimit, Verdict};

use super::{Sample, WIDE, entries, entries_json, key, named, parts, typed, variant};

const TIME_MS: u64 = 1_767_225_600_123;

pub(super) fn samples() -> Vec<Sample> {
    let mut samples = Vec::new();
    for (name, operation) in named([appends(), administration(), verdicts()].concat().into()) {
        let entries = match variant(&operation) {
            "Append" | "Put" => 1,
            "Commit" => 2,
            _ => 0,
        };
        let write = json!({ "Write": [{ "number": 9, "previous": 8, "oldest": 7 }, operation] });
        samples.push(frame::<Request>(&format!("Write {name}"), "StreamRequest", &write, entries));
    }

    for (name, request) in named(reads().into()) {
        samples.push(frame::<Request>(&name, "StreamRequest", &request, 0));
    }
    for (name, response) in named(responses().into()) {
        samples.push(frame::<Response>(&name, "StreamResponse", &response, if name == "Page" { 3 } else { 0 }));
    }

    let limits = json!(["Streams", "Consumers", "Keys", "Ids", "Clients", "OpenWrites", "Runs"]);
    let starts = json!(["First", "New", { "Seq": 41 }, { "TimeMs": TIME_MS }, "Last"]);
    let verdicts = json!(["Done", { "Retry": null }, { "Retry": 2_500 }, "Progress", "Dead", { "Postpone": 2_500 }]);
    samples.extend(parts::<Rejection>("Rejection", rejections()));
    samples.extend(parts::<StreamLimit>("StreamLimit", limits));
    samples.extend(parts::<Start>("Start", starts));
    samples.extend(parts::<Verdict>("Verdict", verdicts));
    samples
}

fn frame<T>(name: &str, of_type: &'static str, head: &Value, entry_count: usize) -> Sample
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let typed: T = typed(head);
    let entries = entries(entry_count);
    let mut bytes = BytesMut::new();
    stream::encode_frame(12, &typed, &entries, &mut bytes);

    assert_eq!(stream::decode(&bytes[HEADER_LEN..]), Ok((12, typed, &entries[..])));
    Sample::new(name, of_type, json!({ "id": 12, "head": head, "entries": entries_json(&entries) }), &bytes)
}

fn duration(secs: u64, nanos: u32) -> Value {
    json!({ "secs": secs, "nanos": nanos })
}

fn stream_config() -> Value {
    json!({
        "name": "orders", "kind": "stream", "topics": ["orders.>", "refunds.*"], "keep": duration(3_600, 500_000_000),
        "keep_bytes": 10_u64 << 30, "keep_count": 1_000_000, "keep_last": null, "full": "drop-oldest",
        "dedup": duration(120, 0), "log": 0,
    })
}

fn consumer() -> Value {
    json!({ "stream": "mail", "stream_id": WIDE, "name": "workers", "topics": ["$queue.mail.>"] })
}

fn scope() -> Value {
    json!({ "stream": "orders", "stream_id": WIDE, "topics": ["orders.new"], "filtered": true })
}

fn appends() -> Vec<Value> {
    let append = |any_id: bool| {
        json!({
            "topic": "orders.new", "messages": 1, "any_id": any_id, "if_revision": null, "ttl_ms": 0,
            "delay_ms": 0, "delete": false,
        })
    };
    let value = json!({
        "topic": "$kv.settings.anna", "messages": 1, "any_id": false, "if_revision": 41, "ttl_ms": 60_000,
        "delay_ms": 250, "delete": false,
    });
    let mut delete = append(false);
    delete["delete"] = true.into();
    let put = json!({ "if_last": 40, "if_last_on": ["orders.new", 39], "rollup": null, "original": null });

    vec![
        json!({ "Append": append(false) }),
        json!({ "Append": value }),
        json!({ "Append": delete }),
        json!({ "Put": [append(false), put] }),
        json!({ "Put": [append(false), {
            "if_last": null, "if_last_on": null, "rollup": { "Stream": "orders" }, "original": [41, TIME_MS],
        }]}),
        json!({ "Commit": {
            "parts": [{ "append": value, "put": null }, { "append": append(true), "put": put }],
            "finishes": [[consumer(), 41]],
        }}),
    ]
}

fn administration() -> Vec<Value> {
    let purge = json!({ "scope": scope(), "from": 1, "through": u64::MAX, "limit": 1_000 });
    vec![
        json!({ "Create": stream_config() }),
        json!({ "Create": stream::StreamConfig::bucket("settings") }),
        json!({ "Create": stream::StreamConfig::queue("mail") }),
        json!({ "Update": stream_config() }),
        json!({ "Remove": "orders" }),
        json!({ "Purge": purge }),
        json!({ "Clear": purge }),
        json!({ "Consume": {
            "consumer": consumer(), "filtered": false, "start": "First", "ack_wait": null, "max_deliveries": null,
        }}),
        json!({ "Consume": {
            "consumer": consumer(), "filtered": true, "start": { "Seq": 41 }, "ack_wait": duration(30, 250_000_000),
            "max_deliveries": 5,
        }}),
        json!({ "RemoveConsumer": { "stream": "orders", "name": "billing" } }),
        json!({ "Order": [consumer(), "None"] }),
        json!({ "Order": [consumer(), "Topic"] }),
        json!({ "Order": [consumer(), { "Tokens": [2, 3] }] }),
    ]
}

fn verdicts() -> Vec<Value> {
    let worker = WIDE - 1;
    vec![
        json!({ "Ack": { "consumer": consumer(), "worker": worker, "verdict": "Done", "ranges": [[41, 43], [47, 47]] } }),
        json!({ "Fail": { "consumer": consumer(), "worker": worker, "seq": 41, "verdict": "Dead", "error": "why" } }),
        json!({ "Report": {
            "consumer": consumer(), "worker": worker, "attempt": 2, "verdict": { "Retry": 2_500 }, "ranges": [[41, 43]],
            "error": "why",
        }}),
        json!({ "Renew": { "consumer": consumer(), "worker": worker, "deliveries": [[41, 2], [42, 0]] } }),
        json!({ "Return": { "consumer": consumer(), "worker": worker, "seqs": [41, 42] } }),
        json!({ "Undo": { "consumer": consumer(), "worker": worker, "seq": 41, "attempt": 2 } }),
        json!({ "Release": { "consumer": consumer(), "worker": worker, "failed": true } }),
    ]
}

fn reads() -> Vec<Value> {
    let fetch = json!({
        "stream": "orders", "stream_id": WIDE, "topics": ["orders.new"], "filtered": true, "from": 41,
        "since_ms": TIME_MS, "live_after": 50, "current_only": false, "wait": true,
    });
    let by_name = json!({ "name": "orders", "pattern": null, "after": "", "stale": true });
    let by_pattern = json!({ "name": null, "pattern": "orders.>", "after": "mail", "stale": false });

    vec![
        json!({ "Fetch": fetch }),
        json!({ "FetchPages": [fetch, 4] }),
        json!({ "Pull": { "consumer": consumer(), "worker": WIDE - 1, "number": 3, "max": 8 } }),
        json!({ "Get": { "topic": "$kv.settings.anna", "stale": true } }),
        json!({ "List": by_name }),
        json!({ "List": by_pattern }),
        json!({ "Copies": by_name }),
        json!({ "Consumers": { "stream": "orders", "after": "billing" } }),
        json!({ "Prepare": { "stream": "orders", "replicas": 3, "without": ["attic"] } }),
        json!({ "Select": [scope(), { "Numbers": [41, 47] }] }),
        json!({ "Select": [scope(), { "Last": u64::MAX }] }),
        json!({ "Topics": [scope(), { "after": null, "through": 50, "counted": false }] }),
        json!({ "Topics": [scope(), { "after": ["orders.new", 41], "through": 50, "counted": true }] }),
        json!({ "Latest": { "scope": scope(), "through": 50, "max": 20, "stale": true } }),
        json!({ "Keys": [scope(), ["orders.new", 41]] }),
        json!({ "Jobs": { "consumer": consumer(), "state": "Retrying", "from": 41, "max": 100 } }),
        json!({ "Requeue": { "stream_id": WIDE, "seq": 41 } }),
        json!({ "Republish": { "stream_id": WIDE, "seq": 41 } }),
    ]
}

fn page() -> Value {
    let live = json!({
        "label": {
            "topic": "orders.new", "publisher": key(2), "ttl_ms": 60_000, "delay_ms": 250, "deleted": false,
            "source": ["orders.old", 17],
        },
        "first_seq": 41, "time_ms": TIME_MS, "deliveries": 2, "bytes": entries(2).len(),
    });
    let deleted = json!({
        "label": {
            "topic": "orders.paid", "publisher": key(3), "ttl_ms": 0, "delay_ms": 0, "deleted": true, "source": null,
        },
        "first_seq": 47, "time_ms": TIME_MS + 1, "deliveries": 1, "bytes": entries(3).len() - entries(2).len(),
    });
    json!({ "runs": [live, deleted], "missed": 3, "next": 48, "at_end": false, "ack_wait_ms": 30_000 })
}

fn responses() -> Vec<Value> {
    let info = json!({
        "config": stream_config(), "id": WIDE, "messages": 10, "bytes": 4_096, "first_seq": 41, "last_seq": 50,
        "consumers": 2,
    });
    let consumer = json!({
        "config": { "name": "billing", "filter": ["orders.new"], "ack_wait": duration(30, 0), "max_deliveries": 20 },
        "pending": 9, "in_progress": 4, "retrying": 3, "dead": 2, "missed": 1,
    });
    let copy = json!({
        "direction": "to-hub", "position": { "born": WIDE - 2, "stream_id": WIDE, "seq": 41 }, "missed": 3,
    });
    let lineage = json!({ "born": WIDE - 2, "restores": [[30, WIDE - 3]] });
    let job = json!({
        "seq": 41, "topic": "$queue.mail.5", "state": "Retrying", "attempts": 2, "due_ms": TIME_MS, "error": "why",
    });

    vec![
        json!("Done"),
        json!({ "Rejected": { "WrongRevision": { "expected": 41, "current": 47 } } }),
        json!({ "NotExecuted": { "Unavailable": "no leader" } }),
        json!("Interrupted"),
        json!({ "Appended": { "first_seq": 41, "messages": 2, "duplicate": true, "session": WIDE, "voters": 3 } }),
        json!({ "Page": page() }),
        json!({ "Page": { "runs": [], "missed": 0, "next": 48, "at_end": true, "ack_wait_ms": u64::MAX } }),
        json!({ "Streams": [[info], "orders"] }),
        json!({ "Streams": [[], null] }),
        json!({ "Consumers": [info, [consumer], "billing"] }),
        json!({ "Replicas": ["attic", "hall"] }),
        json!({ "Topics": [[{ "topic": "orders.new", "messages": 4, "last_seq": 47 }], ["orders.new", 47]] }),
        json!({ "Purged": { "messages": 1_000, "next": 1_041 } }),
        json!({ "Copies": [[{ "stream": info, "lineage": lineage, "copy": null }], null] }),
        json!({ "Copies": [[{ "stream": info, "lineage": lineage, "copy": copy }], "orders"] }),
        json!({ "Jobs": { "order": "Topic", "jobs": [job], "next": 42 } }),
        json!({ "Renewed": { "left_ms": 29_000, "lost": [42] } }),
        json!({ "Committed": { "seqs": [41, 7], "session": WIDE, "voters": 3 } }),
    ]
}

fn rejections() -> Value {
    json!([
        "NoLog",
        { "NoStreamFor": "orders.new" },
        { "NoSuchStream": "orders" },
        { "NoSuchConsumer": "billing" },
        { "Conflict": "why" },
        { "Invalid": "why" },
        { "WrongRevision": { "expected": 41, "current": 47 } },
        { "Full": "orders" },
        { "Limit": { "limit": "OpenWrites", "allowed": 1_024 } },
        { "Denied": "line 4" },
        "DiskFull",
        { "Unavailable": "no leader" },
        { "Store": "why" },
        "Lost",
        { "Duplicate": "orders.new" },
    ])
}
