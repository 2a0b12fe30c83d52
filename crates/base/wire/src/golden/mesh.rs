use bytes::BytesMut;

use super::{hex, unhex};
use crate::{Features, HEADER_LEN, MeshControl, PeerId, encode_mesh};

/// Each variant's index.
const fn mesh_place(control: &MeshControl) -> usize {
    match control {
        MeshControl::Accepted { .. } => 0,
        MeshControl::Resume { .. } => 1,
        MeshControl::ForwardAck { .. } => 2,
        MeshControl::ForwardResult { .. } => 3,
        MeshControl::Hold { .. } => 4,
        MeshControl::Release { .. } => 5,
        MeshControl::Missed { .. } => 6,
        MeshControl::MissedBy { .. } => 7,
        MeshControl::Every { .. } => 8,
        MeshControl::Behind { .. } => 9,
        MeshControl::Overlooked { .. } => 10,
        MeshControl::ResumeCalls { .. } => 11,
        MeshControl::CallAck { .. } => 12,
        MeshControl::Marker => 13,
        MeshControl::MarkerRead { .. } => 14,
        MeshControl::Question { .. } => 15,
        MeshControl::Answer { .. } => 16,
        MeshControl::HoldPatterns { .. } => 17,
        MeshControl::HoldCredit { .. } => 18,
    }
}

#[test]
fn mesh_frames() {
    let publisher = PeerId::from_public_key([0xab; 32]);
    let golden = [
        (
            MeshControl::Accepted { instance: 1, received: 2, window: 3, features: Features::LZ4 },
            "24000000 05 00000000 0100000000000000 0200000000000000 0300000000000000 0100000000000000",
        ),
        (MeshControl::Resume { received: 2, window: 3 }, "14000000 05 01000000 0200000000000000 0300000000000000"),
        (MeshControl::ForwardAck { received: 2 }, "0c000000 05 02000000 0200000000000000"),
        (
            MeshControl::ForwardResult { token: 1, matched: 2, delivered: 3, dropped: 4, unknown: 5 },
            "2c000000 05 03000000 0100000000000000 0200000000000000 0300000000000000 0400000000000000 0500000000000000",
        ),
        (
            MeshControl::Hold { publisher, instance: 4 },
            "2c000000 05 04000000 abababababababababababababababababababababababababababababababab 0400000000000000",
        ),
        (
            MeshControl::Release { publisher, instance: 4 },
            "2c000000 05 05000000 abababababababababababababababababababababababababababababababab 0400000000000000",
        ),
        (
            MeshControl::Missed { topic: "a".into(), messages: 2, direct: true, groups: vec!["g".into()] },
            "27000000 05 06000000 0100000000000000 61 0200000000000000 01 0100000000000000 0100000000000000 67",
        ),
        (
            MeshControl::MissedBy { pattern: "a".into(), group: Some("g".into()), messages: 2, known: 3 },
            "27000000 05 07000000 0100000000000000 61 01 0100000000000000 67 0200000000000000 0300000000000000",
        ),
        (
            MeshControl::Every { patterns: vec![("a".into(), 500)] },
            "19000000 05 08000000 0100000000000000 0100000000000000 61 f4010000",
        ),
        (
            MeshControl::Behind { publisher: PeerId::from_public_key([1; 32]), instance: 2, percent: 50 },
            "2d000000 05 09000000 0101010101010101010101010101010101010101010101010101010101010101 0200000000000000 32",
        ),
        (
            MeshControl::Overlooked { pattern: "a".into(), group: Some("g".into()), age_us: 2, known: 3 },
            "27000000 05 0a000000 0100000000000000 61 01 0100000000000000 67 0200000000000000 0300000000000000",
        ),
        (
            MeshControl::ResumeCalls { session: 1, peer_session: Some(2), received: 3 },
            "1d000000 05 0b000000 0100000000000000 01 0200000000000000 0300000000000000",
        ),
        (MeshControl::CallAck { received: 2 }, "0c000000 05 0c000000 0200000000000000"),
        (MeshControl::Marker, "04000000 05 0d000000"),
        (MeshControl::MarkerRead { at_us: 2 }, "0c000000 05 0e000000 0200000000000000"),
        (MeshControl::Question { id: 2, body: vec![7] }, "15000000 05 0f000000 0200000000000000 0100000000000000 07"),
        (MeshControl::Answer { id: 2, body: vec![7] }, "15000000 05 10000000 0200000000000000 0100000000000000 07"),
        (
            MeshControl::HoldPatterns { publisher, instance: 4, patterns: vec!["a".into()] },
            "3d000000 05 11000000 abababababababababababababababababababababababababababababababab 0400000000000000 \
             0100000000000000 0100000000000000 61",
        ),
        (
            MeshControl::HoldCredit { publisher, instance: 4, pattern: "a".into(), bytes: 7 },
            "3d000000 05 12000000 abababababababababababababababababababababababababababababababab 0400000000000000 \
             0100000000000000 61 0700000000000000",
        ),
    ];
    for (place, (control, golden)) in golden.into_iter().enumerate() {
        assert_eq!(mesh_place(&control), place);
        let mut frame = BytesMut::new();
        encode_mesh(&control, &mut frame);
        assert_eq!(hex(&frame), hex(&unhex(golden)), "{control:?}");
        assert_eq!(MeshControl::decode(&frame[HEADER_LEN..]), Ok(control));
    }
    assert!(MeshControl::decode(&[19, 0, 0, 0]).is_err(), "a variant has no golden bytes");
}
