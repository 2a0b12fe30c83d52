//! Writes the messages, consumers and schedules of one stream, from where an earlier run has stopped.

use std::collections::HashSet;

use anyhow::{Context, Result, ensure};
use sinew_client::streams::{Start, StreamKind};
use sinew_replica::serve::parse_patterns;
use sinew_wire::stream::{
    ConsumerConfig, ConsumerDefinition, ConsumerDetails, ConsumerRef, ImportedState, Operation, OrderBy, PAUSED_MS,
    ScheduleOwner,
};

use super::plan::{Fate, Plan, ids_of};
use crate::commands::streams::import::writer::{Copied, Writer, add_state, execute, now_ms};

pub(super) async fn copy(plan: &Plan<'_>, progress: impl Fn(u64), warn: impl Fn(String)) -> Result<Copied> {
    let open = |id| Writer::open(plan.client, &plan.target, (plan.source.archive.log(), id));
    let mut writer = open(plan.source.stream.id).await?;
    let topics_there = parse_patterns(&plan.source.stream.config.topics)?;
    let topics_here = parse_patterns(&plan.target.config.topics)?;

    // A recovery gives a stream a new id. The messages from before it may have come under an earlier one.
    let mut imported = writer.position;
    let mut earlier = Vec::new();
    let mut ids = ids_of(&plan.source.stream, plan.source.copy_info()?);
    ids.pop();
    for (id, last) in ids {
        let ancestor = open(id).await?;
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
            writer.flush().await?;
            add_consumer(plan, consumer, &warn).await?;
        }

        if let Fate::Kept(role) = plan.fate(&message, began)?
            && !plan.is_known(&message, role)
        {
            if !message.is_on(&topics_here) && !plan.restores_feed() {
                // A stream that only has the same name may have other readers.
                let topic = &message.label.topic;
                ensure!(!message.is_on(&topics_there), "{} does not store {topic} here", plan.source.name());
            }
            writer.send(message.seq, Some((&message, role))).await?;
        }
        progress(message.seq);
    }

    for (_, consumer) in consumers {
        writer.flush().await?;
        add_consumer(plan, consumer, &warn).await?;
    }

    // So that the numbers of messages that the source has removed are not given again.
    writer.send(plan.source.stream.last.0.max(writer.position), None).await?;
    writer.flush().await?;

    // So that a backup from before a recovery does not bring them again.
    for (mut ancestor, last) in earlier {
        if ancestor.position < last {
            ancestor.send(last, None).await?;
            ancestor.flush().await?;
        }
    }
    Ok(writer.copied)
}

/// One that exists keeps its settings and its position.
async fn add_consumer(plan: &Plan<'_>, original: &ConsumerDetails, warn: impl Fn(String)) -> Result<()> {
    let Plan { client, source, target, .. } = plan;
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
    // A new queue has that order by itself, if the log's format allows it.
    let ordering = (order != OrderBy::None && !order.is_keyed()).then(|| Operation::Order(consumer.clone(), order));

    let start = Start::New;
    let operation = match original.rules.clone().filter(|_| !is_new_queue) {
        Some(rules) => {
            let definition = ConsumerDefinition { filtered, start, ack_wait, max_deliveries, rules, replaces: None };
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
        execute(client, operation).await.with_context(|| format!("consumer {name}"))?;
    }

    if let Some(count @ 1..) = source.archive.state(|state| state.finished_out_of_order(source.name(), name))? {
        warn(format!("consumer {name} gets {count} finished messages again, which follow an unfinished one"));
    }
    Ok(())
}

/// They come last, because their ticks would take the numbers of imported messages.
pub(super) async fn add_schedules(plan: &Plan<'_>, warn: impl Fn(String)) -> Result<()> {
    let Plan { client, source, target, .. } = plan;
    if source.archive.state(|state| state.schedule_count(source.stream.id))? == 0 {
        return Ok(());
    }

    let stream = client.stream(source.name());
    let existing: HashSet<_> = stream.schedules().await?.into_iter().map(|schedule| schedule.name).collect();

    let mut after = 0;
    while let Some((number, name, schedule)) =
        source.archive.state(|state| state.schedule_after(source.stream.id, after))?
    {
        after = number;
        if existing.contains(&name) {
            continue;
        }

        let seq = if target.config.kind == StreamKind::Queue {
            (!plan.is_same).then_some(0)
        } else {
            let original = source.messages(number, Some(name.clone())).next().await?;
            let found = stream.clone().filter(&name).last().await?;
            found.filter(|found| original.is_some_and(|original| original.equals(found))).map(|found| found.seq())
        };
        match seq {
            Some(seq) => {
                // The backup may be of another realm, where the same name is another login.
                let owner = source.archive.state(|state| state.schedule_owner(source.stream.id, &name))?;
                if schedule.first_ms == PAUSED_MS {
                    warn(format!("schedule {name} stays paused, because its owner was revoked"));
                } else if let Some(login) = owner.as_ref().and_then(ScheduleOwner::login) {
                    warn(format!("schedule {name} was set by {login}, and now belongs to the login that imports it"));
                }

                add_state(client, target, ImportedState::Schedule { name, seq, schedule: Box::new(schedule) }).await?
            }
            None => warn(format!("schedule {name} is left out, because it has ended or was removed here")),
        }
    }
    Ok(())
}
