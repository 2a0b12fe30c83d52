//! The frames of calls that a client sends or receives.

use bytes::BytesMut;
use serde_json::json;
use sinew_wire::call::{
    CallFrame, Data, DataFlags, ENDLESS, Flags, GatheredItem, Notice, Reply, Request, Status, Strategy, not_sent,
    refused_body,
};
use sinew_wire::{HEADER_LEN, Headers, PeerId, ProviderHealth, Refusal};

use super::{Sample, WIDE, headers, headers_json, key};

pub(super) fn samples() -> Vec<Sample> {
    let mut samples = requests();
    samples.extend(replies());

    let data = |name, flags, body: &[u8]| frame(name, CallFrame::Data(Data { call: WIDE, flags, body }));
    samples.extend([
        data("Data", DataFlags::default(), b"part"),
        data("Data that ends an item", DataFlags::END_ITEM, b"item"),
        data("Data that ends the argument", DataFlags::CALLER.with(DataFlags::END), b"last"),
        data("Data that accepts an endless stream", DataFlags::ACCEPTED, b""),
        data("Data that asks for the argument again", DataFlags::AGAIN, b""),
        data("Data that starts the argument again", DataFlags::AGAIN.with(DataFlags::CALLER), b""),
        frame("Credit of the caller", CallFrame::Credit { call: WIDE, caller: true, bytes: 65_536 }),
        frame("Credit of the provider", CallFrame::Credit { call: WIDE, caller: false, bytes: 4_096 }),
        frame("Cancel", CallFrame::Cancel { call: WIDE }),
        held(5, 2),
        gathered_item(),
    ]);
    samples
}

fn requests() -> Vec<Sample> {
    let headers = headers();
    let plain = Request {
        call: WIDE,
        flags: Flags::default(),
        strategy: Strategy::Balanced,
        hides_failures: false,
        inquiry: None,
        priority: 128,
        target: 0,
        caller: PeerId::from_public_key([0; 32]),
        deadline_ms: 5_000,
        window: 1 << 20,
        answers: 0,
        name: "math.root",
        key: b"",
        headers: Headers::default(),
        body: b"9",
    };
    let headers = Headers::decode(&headers).unwrap();
    let repeatable = Flags::IDEMPOTENT.with(Flags::HEDGE).with(Flags::FRESH);
    let streams = Flags::MORE.with(Flags::ITEMS_IN).with(Flags::ITEMS_OUT);

    let requests = [
        ("Request", plain),
        ("Request to a provider", Request { target: 5, caller: key(2), key: b"anna", headers, ..plain }),
        ("Request with a key", Request { flags: repeatable, strategy: Strategy::Sticky, key: b"cart-7", ..plain }),
        ("Request to all", Request { strategy: Strategy::All, answers: 3, ..plain }),
        ("Request for endless streams", Request { flags: streams, answers: ENDLESS, body: b"", ..plain }),
        ("Request that is movable", Request { flags: Flags::MORE.with(Flags::MOVABLE), ..plain }),
    ];
    requests.into_iter().map(|(name, request)| frame(name, CallFrame::Request(request))).collect()
}

fn replies() -> Vec<Sample> {
    let headers = headers();
    let refusal = refused_body(&Refusal::Denied("line 4".to_owned()));
    let reply = |status| {
        let plain = Reply { load: 3, ..Reply::failure(WIDE, status, "why") };
        match status {
            Status::Ok => Reply { headers: Headers::decode(&headers).unwrap(), body: b"3", ..plain },
            Status::Application => Reply { code: 404, ..plain },
            Status::NotSent => Reply { code: not_sent::DECLINED, ..plain },
            Status::Overloaded => Reply { retry_after_ms: 250, health: ProviderHealth::Degraded, ..plain },
            Status::TimedOut => Reply { code: 1, ..plain },
            Status::Refused => Reply { body: &refusal, ..plain },
            _ => plain,
        }
    };

    Status::ALL.into_iter().map(|status| frame(&format!("Reply {status:?}"), CallFrame::Reply(reply(status)))).collect()
}

fn frame(name: &str, frame: CallFrame<'_>) -> Sample {
    let mut bytes = BytesMut::new();
    frame.encode(&mut bytes);
    assert_eq!(CallFrame::decode(&bytes[HEADER_LEN..]), Ok(frame));

    let flags = bytes[HEADER_LEN + 1];
    let value = match frame {
        CallFrame::Request(it) => json!({ "Request": {
            "call": it.call, "flags": flags, "strategy": it.strategy as u8, "priority": it.priority, "target": it.target,
            "caller": it.caller, "deadline_ms": it.deadline_ms, "window": it.window, "answers": it.answers,
            "name": it.name, "key": it.key, "headers": headers_json(it.headers.as_bytes()), "body": it.body,
        }}),
        CallFrame::Reply(it) => json!({ "Reply": {
            "call": it.call, "status": it.status as u8, "code": it.code, "load": it.load,
            "retry_after_ms": it.retry_after_ms, "health": it.health as u8,
            "headers": headers_json(it.headers.as_bytes()), "body": it.body,
        }}),
        CallFrame::Data(it) => json!({ "Data": { "call": it.call, "flags": flags, "body": it.body } }),
        CallFrame::Credit { call, caller, bytes } => {
            json!({ "Credit": { "call": call, "caller": caller, "bytes": bytes } })
        }
        CallFrame::Cancel { call } => json!({ "Cancel": { "call": call } }),
    };
    Sample::new(name, "Call", value, &bytes)
}

/// The only notice that a client sends.
fn held(lease: u32, slots: u32) -> Sample {
    let mut bytes = BytesMut::new();
    Notice::Held { lease, slots }.encode(&mut bytes);

    let value = json!({ "Notice": { "Held": { "lease": lease, "slots": slots } } });
    Sample::new("Held", "Call", value, &bytes)
}

fn gathered_item() -> Sample {
    let item = GatheredItem {
        node: key(1),
        provider: key(2),
        instance: None,
        status: Status::Application,
        code: 404,
        body: b"why",
    };
    let mut bytes = BytesMut::new();
    item.encode(&mut bytes);

    let value = json!({
        "node": item.node, "provider": item.provider, "status": item.status as u8, "code": item.code, "body": item.body,
    });
    Sample::new("GatheredItem", "GatheredItem", value, &bytes)
}
