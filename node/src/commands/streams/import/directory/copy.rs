//! Writes the messages and consumers of one stream, from where an earlier run has stopped.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail};
use sinew_client::streams::{Receipt, Start, StreamError, StreamKind};
use sinew_wire::stream::{
    ConsumerConfig, ConsumerDefinition, ConsumerDetails, ConsumerRef, Import, ImportRole, Imported, Operation, OrderBy,
};

use super::plan::{Fate, Plan, ids_of, now_ms};
use super::source::Message;

/// Messages that may wait for their receipt.
const MAX_OPEN: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) messages: u64,
    /// Those that have another number than in the source.
    pub(super) renumbered: u64,
}

pub(super) async fn copy(plan: &Plan<'_>, progress: impl Fn(u64)) -> Result<Copied> {
    let mut writer = Writer::open(plan, plan.source.stream.id).await?;

    // A recovery gives a stream a new id. The messages from before it may have come under an earlier one.
    let mut imported = writer.position;
    let mut earlier = Vec::new();
    let mut ids = ids_of(&plan.source.stream, plan.source.copy_info()?);
    ids.pop();
    for (id, last) in ids {
        let ancestor = Writer::open(plan, id).await?;
        imported = imported.max(ancestor.position.min(last));
        earlier.push((ancestor, last));
    }

    let done = imported.max(plan.shared);
    let mut consumers = plan.source.consumers.iter().filter(|(first, _)| done == 0 || *first > done).peekable();
    let mut messages = plan.source.messages(imported + 1, None);
    let began = now_ms();
    while let Some(message) = messages.next().await? {
        // A consumer starts at the end, just before its first message. That is right whatever number this gets.
        while let Some((_, consumer)) = consumers.next_if(|(first, _)| *first <= message.seq) {
            writer.add_consumer(consumer).await?;
        }

        if let Fate::Kept(role) = plan.fate(&message, began)?
            && !plan.is_known(&message, role)
        {
            writer.send(message.seq, Some((&message, role))).await?;
        }
        progress(message.seq);
    }

    for (_, consumer) in consumers {
        writer.add_consumer(consumer).await?;
    }

    // So that the numbers of messages that the source has removed are not given again.
    writer.send(plan.source.stream.last.0.max(writer.position), None).await?;
    writer.wait_until_open(0).await?;

    // So that a backup from before a recovery does not bring them again.
    for (mut ancestor, last) in earlier {
        if ancestor.position < last {
            ancestor.send(last, None).await?;
            ancestor.wait_until_open(0).await?;
        }
    }
    Ok(writer.copied)
}

struct Writer<'a> {
    plan: &'a Plan<'a>,
    /// The id of the source's stream under which the log keeps the position.
    source_id: u64,
    /// The source's number of the last step.
    position: u64,
    receipts: VecDeque<(u64, Receipt)>,
    copied: Copied,
}

impl<'a> Writer<'a> {
    async fn open(plan: &'a Plan<'a>, source_id: u64) -> Result<Self, StreamError> {
        let mut writer = Self { plan, source_id, position: 0, receipts: VecDeque::new(), copied: Copied::default() };
        writer.find_position().await?;
        Ok(writer)
    }

    async fn find_position(&mut self) -> Result<(), StreamError> {
        if let Err(error) = self.step(0, None).await?.await {
            self.position = error.current_revision().ok_or(error)?;
        }
        Ok(())
    }

    async fn step(&self, seq: u64, message: Option<(&Message, ImportRole)>) -> Result<Receipt, StreamError> {
        let Plan { client, source, target, .. } = self.plan;
        let import = Import {
            stream: target.config.name.clone(),
            stream_id: target.id,
            source: (source.archive.log(), self.source_id),
            after: self.position,
            seq,
            message: message.map(|(message, role)| Imported {
                label: message.label.clone(),
                time_ms: message.time_ms,
                role,
            }),
        };
        client.send_operation(Operation::Import(Box::new(import)), message.map(|(message, _)| message.entry())).await
    }

    async fn send(&mut self, seq: u64, message: Option<(&Message, ImportRole)>) -> Result<()> {
        let receipt = self.step(seq, message).await.with_context(|| format!("message {seq}"))?;
        self.position = seq;
        self.receipts.push_back((seq, receipt));
        self.wait_until_open(MAX_OPEN).await
    }

    async fn wait_until_open(&mut self, most: usize) -> Result<()> {
        while self.receipts.len() > most
            && let Some((seq, receipt)) = self.receipts.pop_front()
        {
            let stored = match receipt.await {
                Err(error) if error.current_revision().is_some() => bail!("another import of it is running"),
                stored => stored.with_context(|| format!("stopped at message {seq}"))?,
            };
            if !stored.duplicate {
                self.copied.messages += 1;
                self.copied.renumbered += u64::from(stored.seq != seq);
            }
        }
        Ok(())
    }

    /// One that exists keeps its settings and its position.
    async fn add_consumer(&mut self, original: &ConsumerDetails) -> Result<()> {
        self.wait_until_open(0).await?;

        let Plan { client, source, target, .. } = self.plan;
        let name = &original.config.name;
        // A queue is created with its consumer.
        let is_new_queue = target.config.kind == StreamKind::Queue && target.last.0 == 0;
        let existing = client.stream(&target.config.name).consumers().await?;
        if let Some(found) = existing.iter().find(|other| other.config.name == *name)
            && !(is_new_queue && found.config == ConsumerConfig::new(name))
        {
            return Ok(());
        }

        let ConsumerConfig { filter, ack_wait, max_deliveries, .. } = original.config.clone();
        let filtered = !filter.is_empty();
        let consumer = ConsumerRef {
            stream: target.config.name.clone(),
            stream_id: target.id,
            name: name.clone(),
            topics: if filtered { filter } else { target.config.topics.clone() },
        };
        let order = source.archive.state(|state| state.order_of(source.name(), name))?;
        let ordering = (order != OrderBy::None).then(|| Operation::Order(consumer.clone(), order));

        let start = Start::New;
        let operation = match original.rules.clone().filter(|_| !is_new_queue) {
            Some(rules) => {
                let definition =
                    ConsumerDefinition { filtered, start, ack_wait, max_deliveries, rules, replaces: None };
                Operation::DefineConsumer(consumer, Box::new(definition))
            }
            None => Operation::Consume {
                consumer,
                filtered,
                start,
                ack_wait: Some(ack_wait),
                max_deliveries: Some(max_deliveries),
            },
        };

        for operation in std::iter::once(operation).chain(ordering) {
            client.send_operation(operation, None).await?.await.with_context(|| format!("consumer {name}"))?;
        }
        Ok(())
    }
}
