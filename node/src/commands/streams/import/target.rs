//! Writes one imported stream.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use sinew_client::Client;
use sinew_client::streams::{Rejection, Replicas, Start, StreamError};
use sinew_jetstream::format::stream::StreamConfig;
use sinew_jetstream::format::{names, schedule};
use sinew_wire::Headers;
use sinew_wire::stream::{ConsumerInfo, Import, ImportRole, ImportedState, Schedule, StreamDetails, Timing};

use super::connection::Connection;
use super::declare::{define, find_origin};
use super::origins::{Origin, Traces};
use super::plan::Plan;
use super::source::Messages;
use super::writer::{MAX_OPEN, Message, Writer, add_state, execute, next_stored, now_ms};

/// The two sides do not remove an expired message at the same instant.
const EXPIRY_LAG: Duration = Duration::from_secs(2);

/// A new consumer counts its messages in the background, much faster than this.
const COUNTED_PER_SECOND: u64 = 20_000;

pub(super) struct Target<'a> {
    client: &'a Client,
    plan: &'a Plan,
    config: &'a StreamConfig,
    stream: StreamDetails,
    traces: Traces,
    /// By their topics, with the numbers of their messages.
    schedules: BTreeMap<String, (u64, Schedule)>,
}

impl<'a> Target<'a> {
    /// Creates the stream, or finds an unfinished copy. `None` if NATS clients know another stream by its name.
    pub(super) async fn open(client: &'a Client, plan: &'a Plan) -> Result<Option<Self>> {
        let config = plan.config.as_ref().filter(|_| plan.refused.is_empty());
        let config = config.context("its settings have changed; see --dry-run")?;
        let new = |stream| Self { client, plan, config, stream, traces: Traces::default(), schedules: BTreeMap::new() };

        let mut free = None;
        for name in config.names() {
            match client.stream_details(&name).await {
                Ok(stream) if names::alias(&stream) == config.name => {
                    return Ok(stream.rules.as_ref().is_some_and(|rules| rules.importing).then(|| new(stream)));
                }
                Ok(_) => {}
                Err(StreamError::Rejected(Rejection::NoSuchStream(_) | Rejection::NoLog)) => free = free.or(Some(name)),
                Err(error) => return Err(error.into()),
            }
        }
        let name = free.with_context(|| format!("other streams have the names {}", config.names().join(" and ")))?;
        for origin in plan.origins.iter().filter(|origin| origin.last_seq.is_some()) {
            find_origin(client, &origin.name).await?;
        }

        // One replica is JetStream's default, and no choice against more.
        let replicas = if config.num_replicas > 1 { config.num_replicas as u8 | 1 } else { 0 };
        client.replicate(&name, Replicas::at_least(replicas)).await?;
        Ok(Some(new(define(client, config, &name, None, None).await?)))
    }

    /// Copies the messages that follow those it has, and returns their number.
    pub(super) async fn copy(&self, source: &mut Connection, last_seq: u64, progress: impl Fn(u64)) -> Result<u64> {
        let mut writer = Writer::open(self.client, &self.stream, Import::SERVER).await?;
        ensure!(
            writer.position <= last_seq,
            "the copy has later messages than the source; remove it with `sinew stream rm`"
        );

        let mut messages = Messages::new(&self.config.name, writer.position + 1, last_seq);
        while let Some(message) = messages.next(source).await? {
            writer.send(message.seq, Some((&message, ImportRole::Message))).await?;
            progress(message.seq);
        }
        writer.flush().await?;
        Ok(writer.copied.messages)
    }

    /// Copies what schedules have stored since the comparison, since these go on without the applications. Fails if
    /// anybody else has written.
    pub(super) async fn copy_ticks(&mut self, source: &mut Connection, last_seq: u64) -> Result<u64> {
        if last_seq == self.plan.last_seq {
            return Ok(0);
        }
        ensure!(self.plan.allows_schedules || !self.plan.origins.is_empty(), STILL_WRITTEN);

        let mut messages = Messages::new(&self.config.name, self.plan.last_seq + 1, last_seq);
        let mut has_ticks = false;
        while let Some(message) = messages.next(source).await? {
            let (topic, has_ended) = schedule::tick_of(Headers::decode(&message.headers)?).context(STILL_WRITTEN)?;
            if has_ended && let Some((seq, _)) = self.schedules.remove(&topic) {
                self.client.stream(&self.stream.config.name).purge().from_seq(seq).to_seq(seq).await?;
            }
            self.note(&message)?;
            has_ticks = true;
        }

        ensure!(has_ticks, STILL_WRITTEN);
        self.copy(source, last_seq, |_| {}).await
    }

    /// The server keeps schedules and the positions of sources in the headers of messages.
    fn note(&mut self, message: &Message) -> Result<()> {
        let headers = Headers::decode(&message.headers)?;
        self.traces.note(headers);
        if !self.plan.allows_schedules {
            return Ok(());
        }

        let topic = &message.label.topic;
        self.schedules.remove(topic);
        let started = schedule::started_by(topic, headers, self.stream.config.keep.is_some());
        if let Some(mut schedule) = started.with_context(|| format!("schedule {topic}"))? {
            // An interval counts from its message, and not from the import.
            if let Timing::Every(interval @ 1..) = schedule.timing {
                let now = now_ms();
                schedule.first_ms = now.saturating_add(interval - now.saturating_sub(message.time_ms) % interval);
            }
            self.schedules.insert(topic.clone(), (message.seq, schedule));
        }
        Ok(())
    }

    /// Removes what the source no longer has, and compares all other messages. Returns their number.
    pub(super) async fn reconcile(
        &mut self,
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
                ensure!(original.equals(&same), "message {seq} differs: {START_AGAIN}");
                self.note(&original)?;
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

    /// Adds the positions of sources, the schedules and the consumers, and then opens the stream. Only now may
    /// acknowledgements remove messages. `finished` has the last numbers of the streams that this run has opened.
    pub(super) async fn finish(
        &mut self,
        source: &mut Connection,
        last: &Plan,
        finished: &HashMap<String, u64>,
    ) -> Result<()> {
        let client = self.client;
        let name = &self.stream.config.name.clone();

        // An earlier run may have created it with other settings.
        self.stream = define(client, self.config, name, Some(&self.stream), None).await?;
        if !last.origins.is_empty() {
            let mut positions = Vec::new();
            for origin in &last.origins {
                let position = origin.position(&self.traces);
                positions.push(match finished.get(&origin.name) {
                    Some(last_seq) => position.min(*last_seq),
                    None => self.check_origin(source, origin, position).await.map(|()| position)?,
                });
            }
            add_state(client, &self.stream, ImportedState::Sources(positions)).await?;
        }

        let schedules = std::mem::take(&mut self.schedules).into_iter().map(|(name, (seq, schedule))| {
            add_state(client, &self.stream, ImportedState::Schedule { name, seq, schedule: Box::new(schedule) })
        });
        futures::stream::iter(schedules).buffered(MAX_OPEN).try_collect::<()>().await?;

        for earlier in client.stream(name).consumers().await? {
            client.stream(name).remove_consumer(&earlier.config.name).await?;
        }
        for (config, start) in &last.consumers {
            let operation = config.operation(&self.stream, config.definition(*start));
            execute(client, operation).await.with_context(|| format!("consumer {}", config.name))?;
        }
        define(client, self.config, name, Some(&self.stream), Some(last.last_seq + 1)).await.map(drop)
    }

    /// In a stream that only has the origin's name, the position would skip messages.
    async fn check_origin(&self, source: &mut Connection, origin: &Origin, position: u64) -> Result<()> {
        if position == 0 {
            return Ok(());
        }

        let name = &origin.name;
        let here = find_origin(self.client, name).await?;
        let original = Messages::new(name, position, position).next(source).await?;
        let copy = self.client.stream(&here.config.name).get(position).await?;

        // Schedules go on at both sides, so their ticks differ.
        let is_tick = |message: &Message| Headers::decode(&message.headers).ok().and_then(schedule::tick_of).is_some();
        let is_same = original.zip(copy).is_none_or(|(original, copy)| original.equals(&copy) || is_tick(&original));
        ensure!(
            here.last.0 >= position && is_same,
            "it has copied message {position} of {name}, which {name} lacks here: import that first, or name both"
        );
        Ok(())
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

pub(super) const STILL_WRITTEN: &str = "it is still being written; stop the applications, and repeat the command";
