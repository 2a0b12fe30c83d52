use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use sinew_link::{Fill, Link, LinkConfig, Transport};
use sinew_wire::entry::Entry;
use sinew_wire::publish::{Flags, PublishHeader};
use sinew_wire::{Features, FrameKind, Hello, PROTOCOL_VERSION, PeerId, Policy, Role, Subscribe, encode_control};
use tokio::io::{AsyncRead, ReadBuf};

use super::*;
use crate::accept::admission::{Admitted, admit};
use crate::accept::arrival::Arrival;
use crate::client::context::testing;

/// A client that never stops sending.
struct Chatterbox {
    says: Bytes,
    then: Bytes,
}

impl AsyncRead for Chatterbox {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.says.is_empty() {
            self.says = self.then.clone();
        }
        let len = self.says.len().min(room.remaining());
        room.put_slice(&self.says.split_to(len));
        Poll::Ready(Ok(()))
    }
}

/// The frames of a client that subscribes and then publishes to itself, without confirming the delivery.
fn subscribe_and_publish(deadline_ms: u32) -> Bytes {
    let subscribe = Subscribe {
        subscription: 1,
        pattern: "a".to_owned(),
        group: None,
        policy: Policy::DropOldest,
        buffer: 0,
        last: false,
        window: 1 << 20,
    };
    let (mut frames, mut entry) = (BytesMut::new(), BytesMut::new());
    encode_control(&Control::Subscribe(subscribe), &mut frames);
    Entry { id: b"", headers: b"", payload: b"!" }.encode(&mut entry);
    let (flags, entries_len) = (Flags::default().with(Flags::ACKED), entry.len() as u32);
    let header = PublishHeader { flags, topic: "a", messages: 1, first_seq: 1, ttl_ms: 0, deadline_ms, entries_len };
    header.encode(entry.len(), &mut frames);
    frames.extend_from_slice(&entry);
    frames.freeze()
}

#[tokio::test]
async fn a_deadline_passes_also_while_the_client_keeps_talking() {
    let (context, peer) = (testing::context(), PeerId::from_public_key([2; 32]));
    let mut then = BytesMut::new();
    (0..1000).for_each(|nonce| encode_control(&Control::Pong { nonce }, &mut then));
    let client = Chatterbox { says: subscribe_and_publish(100), then: then.freeze() };
    let (to_client, from_node) = tokio::io::duplex(64 << 10);
    let config = LinkConfig::default();
    let link = Link::over(peer, Transport::Memory, String::new(), client, to_client, &config);
    let mut greeting = Box::new(Greeting::new(link, CLOSE_TIMEOUT));

    let hello = Hello {
        version: PROTOCOL_VERSION,
        role: Role::Client,
        realm: context.config.realm.clone(),
        instance: 1,
        name: String::new(),
        features: Features::default(),
    };
    let Ok(Admitted::Client(welcome)) = admit(&hello, 1, &context.config) else { panic!("is not admitted") };
    let client = crate::accept::login::login(&context, &mut greeting, hello, (1, "sinew"), Arrival::Link)
        .await
        .expect("is admitted");
    let slot = context.clients.take(&client).expect("the only client");
    tokio::spawn(run(greeting, welcome, slot, context));

    let link = Link::over(peer, Transport::Memory, String::new(), from_node, tokio::io::sink(), &config);
    let (mut heard, _writer) = link.split();
    let result = async {
        loop {
            while let Some(frame) = heard.next_frame().expect("a frame") {
                if frame.kind == FrameKind::Control
                    && let Ok(Control::PublishResult(result)) = Control::decode(frame.body)
                {
                    return result;
                }
            }
            assert!(matches!(heard.fill().await, Ok(Fill::Frames)), "the session ended");
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(10), result).await.expect("a result in time");
    assert_eq!((result.matched, result.unknown), (1, 1));
}
