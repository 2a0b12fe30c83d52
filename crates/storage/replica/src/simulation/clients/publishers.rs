//! The publishers that stay with one node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sinew_access::Permit;
use sinew_connection::{clock, sleep_until};
use sinew_core::Limits;
use sinew_pubsub::{Origin, Patience, Publisher, Queued, SessionQueue, Submission, Wants};
use sinew_wire::entry::Summary;
use sinew_wire::stream::{Operation, Rejection, Response};

use super::client::Client;
use crate::serve::Writer;
use crate::simulation::history::Outcome;
use crate::simulation::mesh::id_of;
use crate::simulation::node::DEADLINE;

/// A connection whose messages go through the intake.
struct Plain<'a> {
    client: &'a Client,
    queue: SessionQueue,
    publisher: Publisher,
    last_seq: u64,
}

impl<'a> Plain<'a> {
    fn new(client: &'a Client) -> Self {
        let pubsub = &client.node.pubsub;
        let queue = pubsub.session_queue(Permit::unrestricted(), Limits { messages: 1_024, bytes: 1 << 20 });
        let origin = Arc::new(Origin { peer: id_of(255), instance: client.dice.any() });
        Self { client, publisher: pubsub.publisher(origin, Arc::clone(queue.client())), queue, last_seq: 0 }
    }

    /// Returns the number of the message.
    fn publish(&mut self, wants: Option<Wants>) -> usize {
        let message = self.client.message(self.publisher.origin().instance);
        let topic = self.publisher.topic(&message.append.topic).unwrap();
        let summary = Summary { messages: 1, any_id: message.append.any_id, any_headers: false };
        self.last_seq += 1;

        let run = self.publisher.run(topic, message.encoded(), summary, self.last_seq, 0, clock::now());
        let deadline = Duration::from_secs(10);
        self.publisher
            .submit(Submission { run, wants, deadline, retain: false, require_subscribers: false }, clock::now());
        message.number
    }

    async fn next(&mut self) -> Queued {
        loop {
            self.publisher.advance(clock::now());
            if let Some(item) = self.queue.pop(1, 1 << 20, clock::now()) {
                return item;
            }

            let woken = self.publisher.woken();
            tokio::select! {
                () = self.queue.ready() => {}
                () = woken.notified() => {}
                () = sleep_until(self.publisher.deadline()) => {}
            }
        }
    }
}

/// QoS 1, in version 3 or 5.
pub(super) async fn mqtt(client: &Client) -> Result<(), Rejection> {
    let mut plain = Plain::new(client);
    plain.publisher.set_patience(client.dice.pick(&[Patience::Room, Patience::Answer]));

    loop {
        let sent = clock::now();
        let mut open = BTreeMap::new();
        for _ in 0..client.dice.number(1..5) {
            let number = plain.publish(Some(Wants::Queued));
            open.insert(plain.last_seq, number);
        }

        while !open.is_empty() {
            let Queued::Published(result) = plain.next().await else { continue };
            let number = open.remove(&result.first_seq).expect("a run has one result");
            match result.refusal {
                None => client.acknowledged(number, None),
                Some(refusal) => return Err(Rejection::Store(format!("{refusal:?}"))),
            }
        }

        if clock::since(sent) > DEADLINE {
            client.fail("the acknowledgements were late");
        }
        if !client.pause().await {
            return Ok(());
        }
    }
}

/// Publishes without acknowledgements.
pub(super) async fn nats(client: &Client) -> Result<(), Rejection> {
    let mut plain = Plain::new(client);
    loop {
        let number = plain.publish(None);
        client.history().conclude(number, Outcome::Taken);
        client.succeed();

        if !client.pause().await {
            return Ok(());
        }
    }
}

/// Writes that wait for a PubAck, and the plain publishes that follow them through the connection's writer.
pub(super) async fn jetstream(client: &Client) -> Result<(), Rejection> {
    let publisher = client.dice.any();
    let mut writer = Writer::new(client.node.store().caller().clone());

    for _ in 0..client.dice.number(1..30) {
        for position in 0..client.dice.number(1..5) {
            let message = client.message(publisher);
            let operation = Operation::Append(message.append.clone());
            if position == 0 || client.dice.one_in(2) {
                writer.push(operation, message.encoded(), Some(message.number));
            } else {
                assert!(writer.push_published(operation, message.encoded(), None), "the intake has room");
                client.history().conclude(message.number, Outcome::Taken);
            }
        }

        let (goes_on, ()) = tokio::join!(client.pause(), async {
            // The next writes do not wait for the answers to these.
            let _still_open = tokio::time::timeout(DEADLINE, take_answers(client, &mut writer)).await;
        });
        if !writer.is_empty() {
            client.fail("the PubAcks were late");
        }
        if !goes_on {
            break;
        }
    }

    take_answers(client, &mut writer).await;
    writer.close().await;
    Ok(())
}

async fn take_answers(client: &Client, writer: &mut Writer<Option<usize>>) {
    while !writer.is_empty() {
        writer.changed().await;
        while let Some((number, response)) = writer.pop() {
            match number.zip(response) {
                Some((number, Response::Appended(stored))) => client.acknowledged(number, Some(stored.first_seq)),
                Some((number, Response::Rejected(cause) | Response::NotExecuted(cause))) => {
                    client.refused(number, cause)
                }
                Some((_, unknown)) => client.fail(unknown),
                None => {}
            }
        }
    }
}

/// Each request is a publisher of its own, because one with an unknown outcome may be overtaken.
pub(super) async fn http(client: &Client) -> Result<(), Rejection> {
    client.append(client.message(client.dice.any())).await;
    Ok(())
}
