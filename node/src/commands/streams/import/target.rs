//! Writes one imported stream.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use sinew_client::Client;
use sinew_client::streams::{ReadEvent, Reader, Receipt, Rejection, Replicas, Start, StoredMessage, StreamError};
use sinew_jetstream::format::consumer::ConsumerConfig;
use sinew_jetstream::format::names;
use sinew_jetstream::format::publish::Marks;
use sinew_jetstream::format::stream::StreamConfig;
use sinew_wire::Headers;
use sinew_wire::entry::Entry;
use sinew_wire::stream::{ConsumerInfo, Operation, Put, Retention, StreamDefinition, StreamDetails};

use super::connection::Connection;
use super::plan::Plan;
use super::source::Messages;

/// Messages that may wait for their receipt.
const MAX_OPEN: usize = 1_000;

/// The two sides do not remove an expired message at the same instant.
const EXPIRY_LAG: Duration = Duration::from_secs(2);

/// A new consumer counts its messages in the background, much faster than this.
const COUNTED_PER_SECOND: u64 = 20_000;

pub(super) struct Target<'a> {
    client: &'a Client,
    config: &'a StreamConfig,
    stream: StreamDetails,
}

impl<'a> Target<'a> {
    /// Creates the stream, or finds an unfinished copy. `None` if NATS clients know another stream by its name.
    pub(super) async fn open(client: &'a Client, config: &'a StreamConfig) -> Result<Option<Self>> {
        let mut free = None;
        for name in config.names() {
            match client.stream_details(&name).await {
                Ok(stream) if names::alias(&stream) == config.name => {
                    return Ok(stream.rules.as_ref().is_some_and(|rules| rules.importing).then_some(Self {
                        client,
                        config,
                        stream,
                    }));
                }
                Ok(_) => {}
                Err(StreamError::Rejected(Rejection::NoSuchStream(_) | Rejection::NoLog)) => free = free.or(Some(name)),
                Err(error) => return Err(error.into()),
            }
        }
        let name = free.with_context(|| format!("other streams have the names {}", config.names().join(" and ")))?;
        // One replica is JetStream's default, and no choice against more.
        let replicas = if config.num_replicas > 1 { config.num_replicas as u8 | 1 } else { 0 };
        client.replicate(&name, Replicas::at_least(replicas)).await?;
        // Until the end the copy may hold messages that the source has removed, and has no consumers.
        let mut definition = config.definition(&name, false);
        (definition.config.keep_count, definition.config.keep_bytes, definition.next_seq) = (None, None, 0);
        (definition.rules.importing, definition.rules.retention, definition.rules.sealed) =
            (true, Retention::Limits, false);
        execute(client, Operation::Define(Box::new(definition))).await?;
        Ok(Some(Self { client, config, stream: client.stream_details(&name).await? }))
    }

    /// Copies the messages that follow those it has, and returns their number.
    pub(super) async fn copy(&self, source: &mut Connection, last_seq: u64, progress: impl Fn(u64)) -> Result<u64> {
        ensure!(
            self.stream.last.0 <= last_seq,
            "the copy has later messages than the source; remove it with `sinew stream rm`"
        );
        let mut messages = Messages::new(&self.config.name, self.stream.last.0 + 1, last_seq);
        let (mut receipts, mut copied) = (VecDeque::<(u64, Receipt)>::new(), 0);
        while let Some(message) = messages.next(source).await? {
            let marks = Marks::of(Headers::decode(&message.headers)?, self.stream.config.kind);
            let put = Box::new(Put { original: Some((message.seq, message.time_ms)), ..Put::default() });
            let entry = Entry { id: &marks.id, headers: &message.headers, payload: &message.payload };
            let sent = self.client.send_operation(Operation::Put(marks.append(&message.topic), put), Some(entry)).await;
            receipts.push_back((message.seq, sent.with_context(|| format!("message {}", message.seq))?));
            if let Some((seq, receipt)) = (receipts.len() > MAX_OPEN).then(|| receipts.pop_front()).flatten() {
                receipt.await.with_context(|| format!("message {seq}"))?;
            }
            copied += 1;
            progress(message.seq);
        }
        for (seq, receipt) in receipts {
            receipt.await.with_context(|| format!("message {seq}"))?;
        }
        Ok(copied)
    }

    /// Removes what the source no longer has, and compares all other messages. Returns their number.
    pub(super) async fn reconcile(
        &self,
        source: &mut Connection,
        last_seq: u64,
        progress: impl Fn(u64),
    ) -> Result<u64> {
        let (stream, alias) = (self.client.stream(&self.stream.config.name), &self.config.name);
        let (mut originals, mut reader) = (Messages::new(alias, 1, last_seq), stream.read(Start::First).await?);
        let (mut copy, mut compared) = (next_stored(&mut reader).await?, 0);
        loop {
            let original = originals.next(source).await?;
            let seq = original.as_ref().map_or(last_seq + 1, |original| original.seq);
            if let Some(first) = copy.as_ref().map(|copy| copy.seq()).filter(|first| *first < seq) {
                while copy.as_ref().is_some_and(|copy| copy.seq() < seq) {
                    copy = next_stored(&mut reader).await?;
                }
                stream.purge().from_seq(first).to_seq(seq - 1).await?;
            }
            let Some(original) = original else { return Ok(compared) };
            if let Some(same) = copy.take_if(|copy| copy.seq() == seq) {
                let found = (same.topic(), same.headers().as_bytes(), &same.payload()[..]);
                ensure!(
                    found == (original.topic.as_str(), &original.headers[..], &original.payload[..]),
                    "message {seq} differs: {START_AGAIN}"
                );
                (copy, compared) = (next_stored(&mut reader).await?, compared + 1);
            } else {
                tokio::time::sleep(EXPIRY_LAG).await;
                if Messages::new(alias, seq, seq).next(source).await?.is_some() {
                    bail!("the copy lacks message {seq}: {START_AGAIN}");
                }
                originals = Messages::new(alias, seq + 1, last_seq);
            }
            progress(seq);
        }
    }

    /// Adds the consumers, and then opens the stream. Only now may acknowledgements remove messages.
    pub(super) async fn finish(&self, consumers: &[(ConsumerConfig, Start)], last_seq: u64) -> Result<()> {
        let name = &self.stream.config.name;
        for earlier in self.client.stream(name).consumers().await? {
            self.client.stream(name).remove_consumer(&earlier.config.name).await?;
        }
        for (config, start) in consumers {
            let operation = config.operation(&self.stream, config.definition(*start));
            execute(self.client, operation).await.with_context(|| format!("consumer {}", config.name))?;
        }
        let definition = StreamDefinition { next_seq: last_seq + 1, ..self.config.definition(name, true) };
        Ok(execute(self.client, Operation::Define(Box::new(definition))).await?)
    }

    /// Compares the finished stream, whose limits and retention apply only now, and its consumers with the source.
    pub(super) async fn check_kept(&self, source: &mut Connection, plan: &Plan) -> Result<()> {
        let name = &self.stream.config.name;
        let counted_by = Instant::now() + Duration::from_secs(1 + plan.messages / COUNTED_PER_SECOND);
        loop {
            let is_last_try = Instant::now() >= counted_by;
            let consumers = self.client.stream(name).consumers().await?;
            let kept = self.client.stream_details(name).await?.messages;
            if compare(plan, kept, &consumers).is_ok() {
                return Ok(());
            }

            tokio::time::sleep(EXPIRY_LAG).await;
            let result = compare(&Plan::read(source, &self.config.name).await?, kept, &consumers);
            if result.is_ok() || is_last_try {
                return result;
            }
        }
    }
}

fn compare(Plan { messages, pending, .. }: &Plan, kept: u64, consumers: &[ConsumerInfo]) -> Result<()> {
    ensure!(
        kept >= *messages,
        "its limits or retention keep only {kept} of {messages} messages here; change them on the server, {START_AGAIN}"
    );

    for (name, there) in pending {
        let here = consumers.iter().find(|consumer| consumer.config.name == *name).map_or(0, |found| found.pending);
        ensure!(here >= *there, "consumer {name} has only {here} of its {there} open messages here; {START_AGAIN}");
    }
    Ok(())
}

const START_AGAIN: &str = "remove the copy with `sinew stream rm`, and import it again";

async fn execute(client: &Client, operation: Operation) -> Result<(), StreamError> {
    client.send_operation(operation, None).await?.await.map(drop)
}

async fn next_stored(reader: &mut Reader) -> Result<Option<StoredMessage>, StreamError> {
    loop {
        match reader.next().await? {
            ReadEvent::Message(message) => return Ok(Some(message)),
            ReadEvent::CaughtUp => return Ok(None),
            _ => {}
        }
    }
}
