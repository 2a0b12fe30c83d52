//! One client that speaks the SDK's protocol. It moves from node to node, and repeats its open writes there.

use std::sync::Arc;

use bytes::BytesMut;
use sinew_access::Permit;
use sinew_connection::{Next, Outgoing, WriteBatch, clock};
use sinew_pubsub::Origin;
use sinew_wire::entry::EntryLimits;
use sinew_wire::stream::{self, Operation, Rejection, Request, Response, Sequence};
use sinew_wire::{Features, FrameHeader, FrameLimits, HEADER_LEN};
use tokio::time::timeout;

use super::client::{Client, Outbox};
use crate::simulation::mesh::id_of;

const ORIGIN: Origin = Origin { peer: id_of(254), instance: 1 };
const MAX_OPEN: usize = 16;

pub(super) async fn visit(client: &Client) -> Result<(), Rejection> {
    let Ok(mut outbox) = client.shared.outbox.try_lock() else { return Ok(()) };
    for _ in 0..client.dice.number(1..4) {
        if outbox.open.len() < MAX_OPEN {
            let number = outbox.last + 1;
            outbox.open.insert(number, client.message(ORIGIN.instance));
            outbox.last = number;
        }
    }

    let outgoing = Arc::<Outgoing>::default();
    let permit = Permit::unrestricted();
    let session =
        client.node.streams.session(&ORIGIN, permit, Arc::clone(&outgoing), EntryLimits::default(), Features::OURS);

    let oldest = *outbox.open.keys().next().unwrap();
    let mut previous = 0;
    for (&number, message) in &outbox.open {
        let request = Request::Write(Sequence { number, previous, oldest }, Operation::Append(message.append.clone()));
        let mut frame = BytesMut::new();
        stream::encode(number, &request, &message.encoded(), &mut frame);
        session.frame(&frame, None, clock::now()).unwrap();
        previous = number;
    }

    // Some connections break while their writes are under way.
    let stay = client.dice.millis(0..client.dice.pick(&[50, 1_000, 1_000]));
    let _moves_on = timeout(stay, take_answers(client, &outgoing, &mut outbox)).await;
    outgoing.clear();
    Ok(())
}

async fn take_answers(client: &Client, outgoing: &Outgoing, outbox: &mut Outbox) {
    let mut batch = WriteBatch::default();
    while !outbox.open.is_empty() {
        if outgoing.collect(clock::now(), &mut batch, 1 << 20) != Next::Write {
            outgoing.woken().await;
            continue;
        }

        let bytes = batch.chunks.concat();
        let mut rest = &bytes[..];
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_LEN>() {
            let length = FrameHeader::decode(*header, &FrameLimits::default()).unwrap().len;
            let (id, response, _) = stream::decode(&after[..length]).unwrap();
            rest = &after[length..];

            let number = outbox.open[&id].number;
            match response {
                Response::Appended(stored) => client.acknowledged(number, Some(stored.first_seq)),
                Response::Rejected(cause) => client.refused(number, cause),
                Response::Interrupted | Response::NotExecuted(Rejection::Unavailable(_)) => return,
                other => return client.fail(other),
            }
            outbox.open.remove(&id);
        }
    }
}
