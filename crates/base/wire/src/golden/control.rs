use std::net::SocketAddr;

use bytes::BytesMut;

use super::{hex, unhex};
use crate::find::{FoundRow, FoundRows};
use crate::{
    Announce, CachePolicy, Control, Features, FrameHeader, FrameKind, FrameLimits, Goodbye, HEADER_LEN, Hello, Limit,
    LookupOutcome, PeerId, Policy, Procedure, ProviderHealth, PublishResult, Refusal, RefusedRun, Role, Serve,
    ServiceInstance, ServiceSummaryRow, Subscribe, Welcome, codec, encode_control,
};

/// `control` encodes to the frame `golden`, and its body decodes to `control`.
fn assert_control(control: &Control, golden: &str) {
    let mut frame = BytesMut::new();
    encode_control(control, &mut frame);
    assert_eq!(hex(&frame), hex(&unhex(golden)), "{control:?}");

    let frame = unhex(golden);
    let (header, body) = frame.split_first_chunk::<HEADER_LEN>().expect("a frame has a header");
    let header = FrameHeader::decode(*header, &FrameLimits::default()).expect("valid");
    assert_eq!(header, FrameHeader { kind: FrameKind::Control, len: body.len() });
    assert_eq!(Control::decode(body).as_ref(), Ok(control));
}

/// Each variant's index. The match has no wildcard, so a new variant needs an index to compile and golden bytes to
/// pass.
const fn place(control: &Control) -> usize {
    match control {
        Control::Hello(_) => 0,
        Control::Welcome(_) => 1,
        Control::Goodbye(_) => 2,
        Control::Ping { .. } => 3,
        Control::Pong { .. } => 4,
        Control::Subscribe(_) => 5,
        Control::Subscribed { .. } => 6,
        Control::Unsubscribe { .. } => 7,
        Control::Unsubscribed { .. } => 8,
        Control::PublishCredit { .. } => 9,
        Control::DeliverCredit { .. } => 10,
        Control::DeliverAck { .. } => 11,
        Control::PublishResult(_) => 12,
        Control::Lagged { .. } => 13,
        Control::Settle { .. } => 14,
        Control::Settled { .. } => 15,
        Control::Announce(_) => 16,
        Control::Announced { .. } => 17,
        Control::LeaseEnded { .. } => 18,
        Control::Renew { .. } => 19,
        Control::Withdraw { .. } => 20,
        Control::Lookup { .. } => 21,
        Control::LookupResult { .. } => 22,
        Control::ListServices { .. } => 23,
        Control::ServicePage { .. } => 24,
        Control::WatchServices { .. } => 25,
        Control::ServiceChanged { .. } => 26,
        Control::WatchEnded { .. } => 27,
        Control::Unwatch { .. } => 28,
        Control::Serve(_) => 29,
        Control::ServeHealth { .. } => 30,
        Control::Limit { .. } => 31,
        Control::Resume { .. } => 32,
        Control::NodeProof { .. } => 33,
        Control::Certificate(_) => 34,
        Control::PublishDenied { .. } => 35,
        Control::FindServices { .. } => 36,
        Control::ServicesFound { .. } => 37,
        Control::SubscribeEvery { .. } => 38,
        Control::Every { .. } => 39,
        Control::LoginWanted { .. } => 40,
        Control::Login(_) => 41,
        Control::LoggedIn { .. } => 42,
        Control::TokenExpires { .. } => 43,
        Control::RenewToken(_) => 44,
        Control::LookupReported { .. } => 45,
        Control::WatchNodes => 46,
        Control::Nodes(_) => 47,
        Control::Timing(_) => 48,
        Control::Expired { .. } => 49,
        Control::AnnounceWithLogin(_) => 50,
        Control::OpenView { .. } => 51,
        Control::CloseView { .. } => 52,
        Control::ViewEvents { .. } => 53,
        Control::ViewEnded { .. } => 54,
        Control::LeasesPaced => 55,
        Control::Unreachable { .. } => 56,
        Control::LeaseVersion { .. } => 57,
        Control::Reconnected { .. } => 58,
        Control::Storing { .. } => 59,
        Control::Stored { .. } => 60,
        Control::NotStored { .. } => 61,
        Control::Paused { .. } => 62,
        Control::PauseCredit { .. } => 63,
        Control::Replaced { .. } => 64,
    }
}
const CONTROLS: usize = 65;

fn controls() -> Vec<(Control, &'static str)> {
    let hello = Hello {
        version: 1,
        role: Role::Node,
        realm: "default".into(),
        instance: 0x1122_3344_5566_7788,
        name: "cam".into(),
        features: Features::LZ4,
    };
    let welcome = Welcome {
        version: 1,
        session: 2,
        node: PeerId::from_public_key([0xab; 32]),
        features: Features(3),
        publish_window: 4,
        max_open_acks: 9,
        max_message_bytes: 5,
        max_header_bytes: 6,
        keep_alive_ms: 7,
        idle_timeout_ms: 8,
        admin: Some(SocketAddr::from(([127, 0, 0, 1], 4600))),
    };
    let subscribe = Subscribe {
        subscription: 9,
        pattern: "a.>".into(),
        group: Some("g".into()),
        policy: Policy::Latest,
        buffer: 10,
        last: true,
        window: 11,
    };
    let result = PublishResult {
        first_seq: 1,
        messages: 2,
        matched: 3,
        delivered: 4,
        dropped: 5,
        unknown: 6,
        duplicates: 7,
        refusal: Some(RefusedRun::OpenAcks),
    };
    vec![
        (
            Control::Hello(hello),
            "34000000 01 00000000 0100 01000000 0700000000000000 64656661756c74 8877665544332211 0300000000000000 \
                63616d 0100000000000000",
        ),
        (
            Control::Welcome(welcome),
            "71000000 01 01000000 0100 0200000000000000 \
                abababababababababababababababababababababababababababababababab 0300000000000000 0400000000000000 \
                0900000000000000 0500000000000000 0600000000000000 0700000000000000 0800000000000000 \
                01 00000000 7f000001 f811",
        ),
        (Control::Goodbye(Goodbye { reason: Refusal::Draining }), "08000000 01 02000000 08000000"),
        (Control::Ping { nonce: 0x0102_0304_0506_0708 }, "0c000000 01 03000000 0807060504030201"),
        (Control::Pong { nonce: 0x0102_0304_0506_0708 }, "0c000000 01 04000000 0807060504030201"),
        (
            Control::Subscribe(subscribe.clone()),
            "2e000000 01 05000000 09000000 0300000000000000 612e3e 01 0100000000000000 67 02000000 0a000000 01 \
                0b00000000000000",
        ),
        (Control::Subscribed { subscription: 9 }, "08000000 01 06000000 09000000"),
        (Control::Unsubscribe { subscription: 9 }, "08000000 01 07000000 09000000"),
        (Control::Unsubscribed { subscription: 9, refusal: None }, "09000000 01 08000000 09000000 00"),
        (
            Control::Unsubscribed { subscription: 9, refusal: Some(Refusal::Reserved) },
            "0d000000 01 08000000 09000000 01 05000000",
        ),
        (Control::PublishCredit { bytes: 65_536 }, "0c000000 01 09000000 0000010000000000"),
        (Control::DeliverCredit { subscription: 9, bytes: 65_536 }, "10000000 01 0a000000 09000000 0000010000000000"),
        (Control::DeliverAck { token: 12 }, "0c000000 01 0b000000 0c00000000000000"),
        (
            Control::PublishResult(result),
            "39000000 01 0c000000 0100000000000000 02000000 0300000000000000 0400000000000000 0500000000000000 \
                0600000000000000 07000000 01 02000000",
        ),
        (
            Control::PublishResult(PublishResult { refusal: None, ..result }),
            "35000000 01 0c000000 0100000000000000 02000000 0300000000000000 0400000000000000 0500000000000000 \
                0600000000000000 07000000 00",
        ),
        (Control::Lagged { subscription: 9, missed: 13 }, "10000000 01 0d000000 09000000 0d00000000000000"),
        (Control::Settle { nonce: 0x0102_0304_0506_0708 }, "0c000000 01 0e000000 0807060504030201"),
        (
            Control::Settled { nonce: 0x0102_0304_0506_0708, nodes: 2, missing: 1 },
            "14000000 01 0f000000 0807060504030201 02000000 01000000",
        ),
        (
            Control::Announce(Announce {
                lease: 9,
                name: "a.b".into(),
                ttl_ms: 60_000,
                metadata: vec![("k".into(), "v".into())],
            }),
            "35000000 01 10000000 09000000 0300000000000000 612e62 60ea000000000000 0100000000000000 0100000000000000 6b \
                0100000000000000 76",
        ),
        (Control::Announced { lease: 9, ttl_ms: 60_000 }, "10000000 01 11000000 09000000 60ea000000000000"),
        (Control::LeaseEnded { lease: 9, refusal: None }, "09000000 01 12000000 09000000 00"),
        (
            Control::LeaseEnded { lease: 9, refusal: Some(Refusal::Reserved) },
            "0d000000 01 12000000 09000000 01 05000000",
        ),
        (Control::Renew { lease: 9 }, "08000000 01 13000000 09000000"),
        (Control::Withdraw { lease: 9 }, "08000000 01 14000000 09000000"),
        (
            Control::Lookup { request: 7, name: "a.b".into(), deadline_ms: 1000 },
            "1b000000 01 15000000 07000000 0300000000000000 612e62 e803000000000000",
        ),
        (
            Control::LookupResult {
                request: 7,
                outcome: LookupOutcome::Found(vec![ServiceInstance {
                    name: "a".into(),
                    node: PeerId::from_public_key([0xab; 32]),
                    provider: PeerId::from_public_key([0xcd; 32]),
                    instance: 4,
                    metadata: vec![("k".into(), "v".into())],
                    ttl_ms: 5,
                    region: "eu".into(),
                }]),
            },
            "91000000 01 16000000 07000000 00000000 0100000000000000 0100000000000000 61 \
                abababababababababababababababababababababababababababababababab \
                cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd 0400000000000000 \
                0100000000000000 0100000000000000 6b 0100000000000000 76 0500000000000000 0200000000000000 6575",
        ),
        (
            Control::LookupResult { request: 7, outcome: LookupOutcome::NotFound },
            "0c000000 01 16000000 07000000 01000000",
        ),
        (
            Control::LookupResult { request: 7, outcome: LookupOutcome::NoPeers },
            "0c000000 01 16000000 07000000 02000000",
        ),
        (
            Control::LookupResult { request: 7, outcome: LookupOutcome::TimedOut },
            "0c000000 01 16000000 07000000 03000000",
        ),
        (
            Control::LookupResult { request: 7, outcome: LookupOutcome::Refused(Refusal::Draining) },
            "10000000 01 16000000 07000000 04000000 08000000",
        ),
        (
            Control::ListServices { request: 7, after: Some("a".into()) },
            "12000000 01 17000000 07000000 01 0100000000000000 61",
        ),
        (
            Control::ServicePage {
                request: 7,
                services: vec![ServiceSummaryRow { name: "a".into(), instances: 2, nodes: 1 }],
                more: true,
            },
            "22000000 01 18000000 07000000 0100000000000000 0100000000000000 61 02000000 01000000 01",
        ),
        (
            Control::WatchServices { request: 7, prefix: "a".into() },
            "11000000 01 19000000 07000000 0100000000000000 61",
        ),
        (
            Control::ServiceChanged { request: 7, name: "a".into(), instances: 2 },
            "15000000 01 1a000000 07000000 0100000000000000 61 02000000",
        ),
        (Control::WatchEnded { request: 7, refusal: None }, "09000000 01 1b000000 07000000 00"),
        (Control::Unwatch { request: 7 }, "08000000 01 1c000000 07000000"),
        (
            Control::Serve(Serve {
                lease: 9,
                name: "a".into(),
                ttl_ms: 60_000,
                metadata: vec![("k".into(), "v".into())],
                procedure: Procedure {
                    concurrency: 4,
                    idempotent: true,
                    cache: Some(CachePolicy {
                        ttl_ms: 1_000,
                        negative_ttl_ms: 100,
                        max_bytes: 4_096,
                        vary: vec!["h".into()],
                    }),
                },
            }),
            "56000000 01 1d000000 09000000 0100000000000000 61 60ea000000000000 \
             0100000000000000 0100000000000000 6b 0100000000000000 76 \
             04000000 01 01 e8030000 64000000 00100000 0100000000000000 0100000000000000 68",
        ),
        (Control::ServeHealth { lease: 9, health: ProviderHealth::Down }, "0c000000 01 1e000000 09000000 02000000"),
        (
            Control::Limit { limit: Limit::CallsPerClient, allowed: 256 },
            "10000000 01 1f000000 15000000 0001000000000000",
        ),
        (
            Control::Resume { subscribe, position: 12 },
            "36000000 01 20000000 09000000 0300000000000000 612e3e 01 0100000000000000 67 02000000 0a000000 01 \
                0b00000000000000 0c00000000000000",
        ),
        (Control::NodeProof { proof: "p".into(), certificate: None }, "0e000000 01 21000000 0100000000000000 70 00"),
        (Control::Certificate(Some("c".into())), "0e000000 01 22000000 01 0100000000000000 63"),
        (
            Control::PublishDenied { topic: "t".into(), reason: Refusal::Reserved },
            "11000000 01 23000000 0100000000000000 74 05000000",
        ),
        (
            Control::FindServices { request: 9, question: "a".into(), wait_ms: 200 },
            "15000000 01 24000000 09000000 0100000000000000 61 c8000000",
        ),
        (
            Control::ServicesFound {
                request: 9,
                outcome: Ok(FoundRows::new(
                    vec![FoundRow { name: "a".into(), fit: 258, instances: 3, metadata: vec![] }],
                    1,
                )),
            },
            "2f000000 01 25000000 09000000 00000000 01000000 0100000000000000 \
             0100000000000000 61 0201 03000000 0000000000000000",
        ),
        (
            Control::SubscribeEvery {
                subscribe: Subscribe {
                    subscription: 1,
                    pattern: "a".into(),
                    group: None,
                    policy: Policy::DropOldest,
                    buffer: 2,
                    last: false,
                    window: 3,
                },
                position: None,
                every_ms: 500,
            },
            "28000000 01 26000000 01000000 0100000000000000 61 00 00000000 02000000 00 0300000000000000 00 f4010000",
        ),
        (Control::Every { subscription: 1, every_ms: u32::MAX }, "0c000000 01 27000000 01000000 ffffffff"),
        (Control::LoginWanted { proof: "p".into(), certificate: None }, "0e000000 01 28000000 0100000000000000 70 00"),
        (
            Control::Login(crate::SecretLogin { user: None, secret: "s".into() }),
            "0e000000 01 29000000 00 0100000000000000 73",
        ),
        (
            Control::LoggedIn { id: PeerId::from_public_key([7; 32]) },
            "24000000 01 2a000000 0707070707070707070707070707070707070707070707070707070707070707",
        ),
        (Control::TokenExpires { in_ms: 7, refusal: None }, "0d000000 01 2b000000 0700000000000000 00"),
        (
            Control::RenewToken(crate::SecretLogin { user: None, secret: "s".into() }),
            "0e000000 01 2c000000 00 0100000000000000 73",
        ),
        (
            Control::LookupReported {
                request: 7,
                report: crate::LookupReport::new(LookupOutcome::TimedOut, vec![PeerId::from_public_key([1; 32])], true),
            },
            "35000000 01 2d000000 07000000 03000000 0100000000000000
                0101010101010101010101010101010101010101010101010101010101010101 01",
        ),
        (Control::WatchNodes, "04000000 01 2e000000"),
        (
            Control::Nodes(vec![crate::NodeAddresses {
                node: PeerId::from_public_key([1; 32]),
                addresses: vec!["ab".into()],
            }]),
            "3e000000 01 2f000000 0100000000000000
                0101010101010101010101010101010101010101010101010101010101010101
                0100000000000000 0200000000000000 6162",
        ),
        (Control::Timing(crate::Timing::Ask { at_ms: 7 }), "10000000 01 30000000 00000000 0700000000000000"),
        (Control::Timing(crate::Timing::Answer { at_ms: 7 }), "10000000 01 30000000 01000000 0700000000000000"),
        (
            Control::Timing(crate::Timing::Expires { from_ms: 7, ttl_ms: 200 }),
            "14000000 01 30000000 02000000 0700000000000000 c8000000",
        ),
        (
            Control::Timing(crate::Timing::ExpiresLate { from_ms: 7, ttl_ms: 1 << 32 }),
            "18000000 01 30000000 03000000 0700000000000000 0000000001000000",
        ),
        (Control::Expired { token: 7, messages: 3 }, "10000000 01 31000000 0700000000000000 03000000"),
        (
            Control::AnnounceWithLogin(Announce { lease: 1, name: "a".into(), ttl_ms: 2, metadata: Vec::new() }),
            "21000000 01 32000000 01000000 0100000000000000 61 0200000000000000 0000000000000000",
        ),
        (
            Control::OpenView { view: 1, source: crate::view::ViewSource::Retained(">".into()) },
            "15000000 01 33000000 01000000 01000000 0100000000000000 3e",
        ),
        (Control::CloseView { view: 1 }, "08000000 01 34000000 01000000"),
        (
            Control::ViewEvents { view: 1, events: vec![crate::view::ViewEvent::State { is_complete: true }] },
            "15000000 01 35000000 01000000 0100000000000000 05000000 01",
        ),
        (Control::ViewEnded { view: 1, refusal: Refusal::Reserved }, "0c000000 01 36000000 01000000 05000000"),
        (Control::LeasesPaced, "04000000 01 37000000"),
        (Control::Unreachable { first_seq: 7, nodes: 2 }, "10000000 01 38000000 0700000000000000 02000000"),
        (Control::LeaseVersion { version: 7, age_ms: 2 }, "14000000 01 39000000 0700000000000000 0200000000000000"),
        (Control::Reconnected { version: 7 }, "0c000000 01 3a000000 0700000000000000"),
        (Control::Storing { nonce: 7 }, "0c000000 01 3b000000 0700000000000000"),
        (Control::Stored { nonce: 7 }, "0c000000 01 3c000000 0700000000000000"),
        (
            Control::NotStored { topic: "a".to_owned(), refusal: RefusedRun::StoreFull },
            "11000000 01 3d000000 0100000000000000 61 07000000",
        ),
        (
            Control::Paused { patterns: vec!["a".to_owned()] },
            "15000000 01 3e000000 0100000000000000 0100000000000000 61",
        ),
        (
            Control::PauseCredit { pattern: "a".to_owned(), bytes: 7 },
            "15000000 01 3f000000 0100000000000000 61 0700000000000000",
        ),
        (Control::Replaced { token: 7, messages: 2 }, "10000000 01 40000000 0700000000000000 02000000"),
    ]
}

#[test]
fn control_frames() {
    let mut places: Vec<usize> = Vec::new();
    for (control, golden) in controls() {
        assert_control(&control, golden);
        places.push(place(&control));
    }
    places.dedup();
    assert_eq!(places, (0..CONTROLS).collect::<Vec<_>>(), "every variant has golden bytes, in the order of the enum");
}

const fn refusal_place(refusal: &Refusal) -> usize {
    match refusal {
        Refusal::Limit { .. } => 0,
        Refusal::Protocol(_) => 1,
        Refusal::Version { .. } => 2,
        Refusal::Realm(_) => 3,
        Refusal::InvalidName(_) => 4,
        Refusal::Reserved => 5,
        Refusal::Subscription(..) => 6,
        Refusal::Denied(_) => 7,
        Refusal::Draining => 8,
        Refusal::Idle(_) => 9,
        Refusal::Closed => 10,
        Refusal::Lease(..) => 11,
        Refusal::Replaced => 12,
        Refusal::Unavailable(_) => 13,
    }
}
const REFUSALS: usize = 14;

#[test]
fn refusals() {
    let golden = [
        (
            Refusal::Limit { limit: Limit::Clients, allowed: 10_000 },
            "14000000 01 02000000 00000000 00000000 1027000000000000",
        ),
        (Refusal::Protocol("ab".into()), "12000000 01 02000000 01000000 0200000000000000 6162"),
        (Refusal::Version { node: 1 }, "0a000000 01 02000000 02000000 0100"),
        (Refusal::Realm("ab".into()), "12000000 01 02000000 03000000 0200000000000000 6162"),
        (Refusal::InvalidName("ab".into()), "12000000 01 02000000 04000000 0200000000000000 6162"),
        (Refusal::Reserved, "08000000 01 02000000 05000000"),
        (Refusal::Subscription(9, "ab".into()), "16000000 01 02000000 06000000 09000000 0200000000000000 6162"),
        (Refusal::Denied("ab".into()), "12000000 01 02000000 07000000 0200000000000000 6162"),
        (Refusal::Draining, "08000000 01 02000000 08000000"),
        (Refusal::Idle(60_000), "10000000 01 02000000 09000000 60ea000000000000"),
        (Refusal::Closed, "08000000 01 02000000 0a000000"),
        (Refusal::Lease(9, "ab".into()), "16000000 01 02000000 0b000000 09000000 0200000000000000 6162"),
        (Refusal::Replaced, "08000000 01 02000000 0c000000"),
        (Refusal::Unavailable("ab".into()), "12000000 01 02000000 0d000000 0200000000000000 6162"),
    ];
    assert_eq!(golden.len(), REFUSALS);
    for (place, (refusal, golden)) in golden.into_iter().enumerate() {
        assert_eq!(refusal_place(&refusal), place);
        assert_control(&Control::Goodbye(Goodbye { reason: refusal }), golden);
    }
}

const fn limit_place(limit: Limit) -> u8 {
    match limit {
        Limit::Clients => 0,
        Limit::SubscriptionsPerClient => 1,
        Limit::Subscriptions => 2,
        Limit::MessageBytes => 3,
        Limit::HeaderBytes => 4,
        Limit::FrameBytes => 5,
        Limit::RunMessages => 6,
        Limit::HandshakeTime => 7,
        Limit::IdleTime => 8,
        Limit::PendingHandshakes => 9,
        Limit::PublishCredit => 10,
        Limit::QueueMemory => 11,
        Limit::OpenAcks => 12,
        Limit::ControlQueue => 13,
        Limit::Services => 14,
        Limit::ServicesPerClient => 15,
        Limit::LeaseTtl => 16,
        Limit::MetadataBytes => 17,
        Limit::Lookups => 18,
        Limit::Watches => 19,
        Limit::Peers => 20,
        Limit::CallsPerClient => 21,
        Limit::Calls => 22,
        Limit::CallBytes => 23,
        Limit::CallDeadline => 24,
        Limit::CallQueue => 25,
        Limit::CallCredit => 26,
        Limit::QueueMessages => 27,
    }
}

#[test]
fn limits() {
    for (place, limit) in Limit::ALL.into_iter().enumerate() {
        assert_eq!(usize::from(limit_place(limit)), place, "Limit::ALL is in the order of the enum");
        let refusal = Refusal::Limit { limit, allowed: 258 };
        let golden = format!("14000000 01 02000000 00000000 {place:02x}000000 0201000000000000");
        assert_control(&Control::Goodbye(Goodbye { reason: refusal }), &golden);
    }
    assert!(codec::decode::<Limit>(&[Limit::ALL.len() as u8, 0, 0, 0]).is_err(), "a variant is missing in Limit::ALL");
}
