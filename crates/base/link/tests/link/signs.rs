//! Signs of life that appear before a complete frame has arrived.

use std::time::Duration;

use crate::common::{STREAMS, frame, pair, read_frame};
use bytes::Bytes;
use sinew_link::{Fill, Transport};
use sinew_wire::FrameKind;
use tokio::time::timeout;

const SOON: Duration = Duration::from_secs(20);

async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SOON, waiting).await.expect("a sign of life");
}

#[tokio::test]
async fn a_part_of_a_frame_is_a_sign_of_life() {
    for scheme in STREAMS {
        let pair = pair(scheme).await;
        let ((_from_server, mut to_server), (mut from_client, _to_client)) = (pair.client, pair.server);
        let (signs, whole) = (from_client.signs(), frame(FrameKind::Publish, b"a message"));
        let before = signs.bytes();
        to_server.send(&mut vec![whole.slice(..7)]).await.unwrap();
        tokio::select! {
            filled = from_client.fill() => panic!("{scheme}: {filled:?}"),
            () = until(|| signs.bytes() == before + 7) => {}
        }
        to_server.send(&mut vec![whole.slice(7..)]).await.unwrap();
        assert_eq!(read_frame(&mut from_client).await.1, b"a message");
        assert_eq!(signs.bytes(), before + whole.len() as u64);
    }
}

#[tokio::test]
async fn an_acknowledgement_is_a_sign_of_life_over_quic_only() {
    for scheme in STREAMS {
        let pair = pair(scheme).await;
        let ((_reads_nothing, _to_server), (from_client, mut to_client)) = (pair.client, pair.server);
        let signs = from_client.signs();
        let before = signs.received();
        assert_eq!(before.is_some(), pair.transport == Transport::Quic, "{scheme}");
        to_client.send(&mut vec![frame(FrameKind::Deliver, b"a message")]).await.unwrap();
        if before.is_some() {
            until(|| signs.received() > before).await;
        }
    }
}

#[tokio::test]
async fn who_reads_makes_room_and_who_does_not_makes_none() {
    for scheme in STREAMS {
        let pair = pair(scheme).await;
        if pair.transport == Transport::Quic {
            continue;
        }
        let ((mut from_server, _to_server), (from_client, mut to_client)) = (pair.client, pair.server);
        let signs = from_client.signs();
        let whole = frame(FrameKind::Deliver, &vec![7; 1 << 20]);
        let writing = tokio::spawn(async move {
            loop {
                let mut chunks: Vec<Bytes> = vec![whole.clone(); 8];
                if to_client.send(&mut chunks).await.is_err() {
                    return;
                }
            }
        });
        // The kernel buffers may fill in several steps.
        let mut before = signs.made_room();
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if std::mem::replace(&mut before, signs.made_room()) == signs.made_room() {
                break;
            }
        }
        let reading = async {
            while signs.made_room() < before + 3 {
                assert_eq!(from_server.fill().await.unwrap(), Fill::Frames, "{scheme}");
                while from_server.next_frame().unwrap().is_some() {}
            }
        };
        timeout(SOON, reading).await.expect("room");
        writing.abort();
    }
}
