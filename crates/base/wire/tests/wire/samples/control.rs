//! Every control message, refusal and limit.

use bytes::BytesMut;
use serde_json::{Value, json};
use sinew_wire::view::{ViewEvent, ViewSource};
use sinew_wire::{Control, HEADER_LEN, Limit, Refusal, RefusedRun, encode_control};

use super::{Sample, WIDE, assert_complete, entries, key, named, parts, typed};

pub(super) fn samples() -> Vec<Sample> {
    let messages: Value = [greeting(), topics(), leases(), lookups(), nodes(), timing(), views()].concat().into();
    assert_complete::<Control>(&messages);

    let mut samples: Vec<_> = named(messages).into_iter().map(|(name, value)| frame(&name, value)).collect();
    samples.extend(parts::<Refusal>("Refusal", refusals()));
    samples.extend(parts::<RefusedRun>("RefusedRun", refused_runs()));
    samples.extend(parts::<Limit>("Limit", json!(Limit::ALL[..])));
    samples.extend(parts::<ViewSource>("ViewSource", view_sources()));
    samples.extend(parts::<ViewEvent>("ViewEvent", view_events()));
    samples
}

fn frame(name: &str, value: Value) -> Sample {
    let control: Control = typed(&value);
    let mut bytes = BytesMut::new();
    encode_control(&control, &mut bytes);

    assert_eq!(Control::decode(&bytes[HEADER_LEN..]), Ok(control));
    Sample::new(name, "Control", value, &bytes)
}

fn greeting() -> Vec<Value> {
    let hello = |realm: &str| {
        json!({ "Hello": {
            "version": 1, "role": "Client", "realm": realm, "instance": WIDE, "name": "Küche",
            "features": (1_u64 << 60) | 6,
        }})
    };
    let welcome = |admin: Option<&str>| {
        json!({ "Welcome": {
            "version": 1, "session": 2, "node": key(1), "features": (1_u64 << 60) | 2, "publish_window": 2 << 20,
            "max_open_acks": 8_192, "max_message_bytes": 1 << 20, "max_header_bytes": 32 << 10, "keep_alive_ms": 15_000,
            "idle_timeout_ms": 60_000, "admin": admin,
        }})
    };

    vec![
        hello(""),
        hello("plant"),
        welcome(None),
        welcome(Some("127.0.0.1:4600")),
        welcome(Some("[2001:db8::7]:4600")),
        json!({ "Goodbye": { "reason": "Closed" } }),
        json!({ "Goodbye": { "reason": { "Unavailable": "access: the login is missing or wrong" } } }),
        json!({ "Ping": { "nonce": u64::MAX } }),
        json!({ "Pong": { "nonce": WIDE } }),
        json!({ "Limit": { "limit": "CallsPerClient", "allowed": 1_024 } }),
        json!({ "NodeProof": { "proof": "proof", "certificate": null } }),
        json!({ "Certificate": null }),
        json!({ "LoginWanted": { "proof": "proof", "certificate": "certificate" } }),
        json!({ "Login": { "user": "anna", "secret": "password" } }),
        json!({ "Login": { "user": null, "secret": "token" } }),
        json!({ "LoggedIn": { "id": key(2) } }),
        json!({ "TokenExpires": { "in_ms": 600_000, "refusal": null } }),
        json!({ "TokenExpires": { "in_ms": 1_000, "refusal": { "Unavailable": "access: the token has expired" } } }),
        json!({ "RenewToken": { "user": null, "secret": "token" } }),
    ]
}

fn topics() -> Vec<Value> {
    let subscribe = |group: Option<&str>, policy: &str| {
        json!({
            "subscription": 3, "pattern": "sensors.*.>", "group": group, "policy": policy, "buffer": 500,
            "last": group.is_none(), "window": 1 << 20,
        })
    };
    let result = |refusal: Option<&str>| {
        json!({ "PublishResult": {
            "first_seq": WIDE, "messages": 4, "matched": 12, "delivered": 7, "dropped": 3, "unknown": 2, "duplicates": 1,
            "refusal": refusal,
        }})
    };

    vec![
        json!({ "Subscribe": subscribe(None, "DropOldest") }),
        json!({ "Subscribe": subscribe(Some("workers"), "Block") }),
        json!({ "Resume": { "subscribe": subscribe(None, "DropNewest"), "position": 41 } }),
        json!({ "SubscribeEvery": { "subscribe": subscribe(None, "Latest"), "position": null, "every_ms": 500 } }),
        json!({ "SubscribeEvery": { "subscribe": subscribe(None, "Latest"), "position": 41, "every_ms": 10 } }),
        json!({ "Every": { "subscription": 3, "every_ms": u32::MAX } }),
        json!({ "Subscribed": { "subscription": 3 } }),
        json!({ "Unsubscribe": { "subscription": 3 } }),
        json!({ "Unsubscribed": { "subscription": 3, "refusal": null } }),
        json!({ "Unsubscribed": { "subscription": 3, "refusal": "Reserved" } }),
        json!({ "PublishCredit": { "bytes": 1 << 20 } }),
        json!({ "DeliverCredit": { "subscription": 3, "bytes": 4_096 } }),
        json!({ "DeliverAck": { "token": WIDE } }),
        result(None),
        result(Some("QueueMemory")),
        json!({ "PublishDenied": { "topic": "lights.hall", "reason": { "Denied": "line 4" } } }),
        json!({ "Lagged": { "subscription": 3, "missed": 17 } }),
        json!({ "Settle": { "nonce": WIDE } }),
        json!({ "Settled": { "nonce": WIDE, "nodes": 2, "missing": 1 } }),
    ]
}

fn metadata() -> Value {
    json!([["description", "Square roots"], ["port", "8080"]])
}

fn leases() -> Vec<Value> {
    let serve = |cache: Value| {
        json!({ "Serve": {
            "lease": 5, "name": "math.root", "ttl_ms": 300_000, "metadata": metadata(),
            "procedure": { "concurrency": 8, "idempotent": !cache.is_null(), "cache": cache },
        }})
    };

    vec![
        json!({ "Announce": { "lease": 5, "name": "math.root", "ttl_ms": 60_000, "metadata": metadata() } }),
        serve(Value::Null),
        serve(json!({ "ttl_ms": 1_000, "negative_ttl_ms": 100, "max_bytes": 65_536, "vary": ["language"] })),
        json!({ "ServeHealth": { "lease": 5, "health": "Degraded" } }),
        json!({ "Announced": { "lease": 5, "ttl_ms": 60_000 } }),
        json!("LeasesPaced"),
        json!({ "Unreachable": { "first_seq": 7, "nodes": 2 } }),
        json!({ "Storing": { "nonce": 7 } }),
        json!({ "Stored": { "nonce": 7 } }),
        json!({ "NotStored": { "topic": "orders.new", "refusal": "StoreFull" } }),
        json!({ "Paused": { "patterns": ["frames.>"] } }),
        json!({ "PauseCredit": { "pattern": "frames.>", "bytes": 8_000 } }),
        json!({ "Replaced": { "token": 7, "messages": 2 } }),
        json!({ "LeaseVersion": { "version": 8, "age_ms": 90_000 } }),
        json!({ "Reconnected": { "version": 7 } }),
        json!({ "Renew": { "lease": 5 } }),
        json!({ "Withdraw": { "lease": 5 } }),
        json!({ "LeaseEnded": { "lease": 5, "refusal": null } }),
        json!({ "LeaseEnded": { "lease": 5, "refusal": { "Lease": [5, "has expired"] } } }),
    ]
}

fn lookups() -> Vec<Value> {
    let found = json!({ "Found": [{
        "name": "math.root", "node": key(1), "provider": key(2), "instance": WIDE, "metadata": metadata(),
        "ttl_ms": 42_000, "region": "west",
    }]});
    let result = |outcome: Value| json!({ "LookupResult": { "request": 6, "outcome": outcome } });
    let row = json!({ "name": "math.root", "fit": 9_000, "instances": 2, "metadata": metadata() });

    vec![
        json!({ "Lookup": { "request": 6, "name": "math.root", "deadline_ms": 2_000 } }),
        json!({ "LookupReported": { "request": 6, "report": { "outcome": found, "missing": [key(3)], "is_cut": true } } }),
        result(found),
        result(json!("NotFound")),
        result(json!("NoPeers")),
        result(json!("TimedOut")),
        result(json!({ "Refused": { "Denied": "line 4" } })),
        json!({ "ListServices": { "request": 6, "after": null } }),
        json!({ "ListServices": { "request": 6, "after": "math.root" } }),
        json!({ "ServicePage": {
            "request": 6, "services": [{ "name": "math.root", "instances": 3, "nodes": 2 }], "more": true,
        }}),
        json!({ "WatchServices": { "request": 6, "prefix": "math." } }),
        json!({ "ServiceChanged": { "request": 6, "name": "math.root", "instances": 3 } }),
        json!({ "Unwatch": { "request": 6 } }),
        json!({ "WatchEnded": { "request": 6, "refusal": null } }),
        json!({ "WatchEnded": { "request": 6, "refusal": { "Limit": { "limit": "Clients", "allowed": 64 } } } }),
        json!({ "FindServices": { "request": 6, "question": "square root", "wait_ms": 1_500 } }),
        json!({ "ServicesFound": { "request": 6, "outcome": { "Ok": { "missing": 1, "rows": [row] } } } }),
        json!({ "ServicesFound": { "request": 6, "outcome": { "Err": "Draining" } } }),
    ]
}

fn nodes() -> Vec<Value> {
    vec![json!("WatchNodes"), json!({ "Nodes": [{ "node": key(1), "addresses": ["quic://node2:4400"] }] })]
}

fn timing() -> Vec<Value> {
    vec![
        json!({ "Timing": { "Ask": { "at_ms": 7 } } }),
        json!({ "Timing": { "Answer": { "at_ms": 9 } } }),
        json!({ "Timing": { "Expires": { "from_ms": 7, "ttl_ms": 200 } } }),
        json!({ "Timing": { "ExpiresLate": { "from_ms": 7, "ttl_ms": 31_536_000_000_u64 } } }),
        json!({ "Expired": { "token": 7, "messages": 3 } }),
    ]
}

fn views() -> Vec<Value> {
    let metadata = json!([["typing", "no"]]);
    vec![
        json!({ "AnnounceWithLogin": { "lease": 5, "name": "rooms.sales.ann", "ttl_ms": 0, "metadata": metadata } }),
        json!({ "OpenView": { "view": 2, "source": view_sources()[0] } }),
        json!({ "OpenView": { "view": 3, "source": view_sources()[1] } }),
        json!({ "CloseView": { "view": 2 } }),
        json!({ "ViewEvents": { "view": 2, "events": view_events() } }),
        json!({ "ViewEnded": { "view": 2, "refusal": { "Unavailable": "the access list changed" } } }),
    ]
}

fn view_sources() -> Value {
    json!([{ "Presence": { "prefix": "rooms.", "by_name": true } }, { "Retained": "config.>" }])
}

fn view_events() -> Value {
    let instance = |login: Option<&str>| {
        json!({ "Instance": {
            "name": "rooms.sales.ann", "provider": key(2), "instance": WIDE, "metadata": [["typing", "no"]],
            "login": login,
        }})
    };

    json!([
        instance(None),
        instance(Some("acme:4711")),
        { "Left": { "name": "rooms.sales.ann", "provider": key(2), "instance": WIDE, "may_return": true } },
        { "Value": {
            "topic": "config.limit", "time": 1_800_000_000_000_000_u64, "ttl_ms": 60_000, "publisher": key(2),
            "instance": WIDE, "seq": 7, "len": entries(1).len(),
        }},
        { "Part": entries(1)[..] },
        { "Deleted": { "topic": "config.limit", "time": 1_800_000_000_000_001_u64 } },
        { "State": { "is_complete": true } },
        { "Version": { "lease": 5, "version": 8 } },
    ])
}

fn refusals() -> Value {
    json!([
        { "Limit": { "limit": "MessageBytes", "allowed": 1 << 20 } },
        { "Protocol": "a second hello" },
        { "Version": { "node": 1 } },
        { "Realm": "plant" },
        { "InvalidName": "an empty token" },
        "Reserved",
        { "Subscription": [3, "exists already"] },
        { "Denied": "line 4" },
        "Draining",
        { "Idle": 60_000 },
        "Closed",
        { "Lease": [5, "has expired"] },
        "Replaced",
        { "Unavailable": "access: the login is missing or wrong" },
    ])
}

fn refused_runs() -> Value {
    json!([
        "NoSubscribers",
        "QueueMemory",
        "OpenAcks",
        "Draining",
        "Denied",
        "RetainedFull",
        "StoreUnavailable",
        "StoreFull",
        "StoreRefused",
        "RetainedQuota",
        "RateQuota",
        "StreamsUnknown",
    ])
}
