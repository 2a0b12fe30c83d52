//! `sinew stream`: creates, changes, shows and removes streams.

use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use sinew_client::streams::{
    ConsumerInfo, CopyDirection, OrderBy, Replicas, StreamConfig, StreamInfo, StreamKind, WhenFull,
};
use sinew_client::{Client, Reconnect};
use sinew_node::{format_duration, format_size};
use sinew_replica::serve::is_full;
use sinew_wire::stream::{CopyHealth, Retention, StreamDetails, StreamRules};

use super::session::{offer_stale, work_with};
use super::{import, messages};
use crate::cli::{Common, Full, StreamCommand, StreamSettings};
use crate::commands::connect::{connect, connect_copier};
use crate::commands::subscribe::stored::export;
use crate::commands::table::Listing;
use crate::exit::Code;
use crate::human;
use crate::output::Output;

/// `info` shows the order of this many consumers, because each takes requests of its own.
const MAX_ORDERS: usize = 100;
const ORDER_WAIT: Duration = Duration::from_secs(2);

pub(crate) async fn run(command: StreamCommand, common: Common, output: Output) -> Result<Code> {
    if let StreamCommand::Import(flags) = &command {
        return import::run(flags, &common, output).await;
    }
    let client = match command {
        StreamCommand::Export { .. } => connect_copier(&common, "sinew stream").await?,
        _ => connect(&common, "sinew stream", Reconnect::default()).await?,
    };
    work_with(client, &common, async |client| match command {
        StreamCommand::Import(_) => unreachable!("a dry run needs no node, so it is handled above"),
        StreamCommand::Create { name, topics, settings } => {
            let topics = if topics.is_empty() { vec![format!("{name}.>")] } else { topics };
            create(client, StreamConfig::new(name, topics), &settings, output).await
        }
        StreamCommand::Set { name, topics, settings } => set(client, &name, topics, &settings, output).await,
        StreamCommand::Ls { stale } => list(client, None, stale, output).await,
        StreamCommand::Info { name, stale } => info(client, &name, stale, output).await,
        StreamCommand::Rm { name, consumer } => remove(client, &name, consumer.as_deref(), output).await,
        StreamCommand::Export { name, from, stale } => export(client, name, from, stale, output).await,
        StreamCommand::Get(flags) => messages::get(client, &flags, output).await,
        StreamCommand::Topics(matching) => messages::topics(client, &matching, output).await,
        StreamCommand::Purge(flags) => messages::purge(client, &flags, output).await,
    })
    .await
}

pub(super) async fn create(
    client: &Client,
    config: StreamConfig,
    settings: &StreamSettings,
    output: Output,
) -> Result<()> {
    let config = with_settings(config, settings);
    // A new store must know of it before it takes three replicas.
    let is_single = settings.replicas == Some(1);
    if is_single || !settings.without.is_empty() {
        client.replicate(&config.name, Replicas::at_least(is_single.into()).without(&settings.without)).await?;
    }
    client.put_stream(config.clone(), false, settings.no_ack).await?;
    replicate(client, &config, settings, output).await
}

async fn set(
    client: &Client,
    name: &str,
    topics: Vec<String>,
    settings: &StreamSettings,
    output: Output,
) -> Result<()> {
    let mut config = with_settings(client.current_info(name).await?.config, settings);
    if !topics.is_empty() {
        config.topics = topics;
    }
    client.put_stream(config.clone(), true, settings.no_ack).await?;
    replicate(client, &config, settings, output).await
}

/// Adds the requested replicas, and prints where the stream is stored.
async fn replicate(client: &Client, config: &StreamConfig, settings: &StreamSettings, output: Output) -> Result<()> {
    if settings.no_ack || settings.ack {
        client.set_no_ack(&config.name, settings.no_ack).await?;
        let verb = if settings.no_ack { "do not wait" } else { "wait" };
        output.say(format_args!("acknowledgements {verb} for the store"));
    }
    if let Some(replies) = settings.replies {
        client.set_replies(&config.name, replies).await?;
    }

    let direction = [(settings.to_hub, CopyDirection::ToHub), (settings.from_hub, CopyDirection::FromHub)];
    let direction = direction.into_iter().find_map(|(is_given, direction)| is_given.then_some(direction));
    if direction.is_some() || settings.no_copy {
        set_copy(client, &config.name, direction, output).await?;
    }
    let wanted = settings.replicas.unwrap_or(0);
    let nodes = client.replicate(&config.name, Replicas::at_least(wanted)).await?;
    let (topics, names) = (config.topics.join(" "), nodes.join(", "));
    let copied = direction
        .map_or("", |way| if way == CopyDirection::ToHub { "; copied to the hub" } else { "; copied from the hub" });
    let words = format!("{}: stores {topics} on {names}; keeps {}{copied}", config.name, retention(config));
    output.result(&merged(config_json(config), json!({ "nodes": nodes })), words)?;
    if let Some(keep) = settings.keep.and_then(|keep| keep.0).filter(|keep| may_mean_months(*keep)) {
        output.say(format_args!(
            "{0}m counts minutes; to keep messages for months, write --keep {0}months",
            keep.as_secs() / 60
        ));
    }
    if nodes.len() < wanted.into() {
        output.say(format_args!(
            "only {} of {wanted} replicas so far: more are added as nodes join; see `sinew store`",
            nodes.len()
        ));
    }
    Ok(())
}

async fn set_copy(client: &Client, name: &str, direction: Option<CopyDirection>, output: Output) -> Result<()> {
    let before = client.copy_info(name).await.ok().flatten().filter(|info| info.copy.is_none());
    client.copy_stream(name, direction).await?;
    if direction == Some(CopyDirection::ToHub) && before.is_some_and(|info| info.stream.messages > 0) {
        output.say("its earlier messages are copied too: the hub stores again any that have crossed live by --send");
    }
    Ok(())
}

/// `3m` is three minutes, and `3M` three months.
const fn may_mean_months(keep: Duration) -> bool {
    keep.as_millis().is_multiple_of(60_000) && matches!(keep.as_secs() / 60, 1..=24)
}

fn with_settings(mut config: StreamConfig, settings: &StreamSettings) -> StreamConfig {
    config.keep = settings.keep.map_or(config.keep, |keep| keep.0);
    config.keep_bytes = settings.keep_bytes.map_or(config.keep_bytes, |keep| keep.0);
    config.keep_count = settings.keep_count.map_or(config.keep_count, |keep| keep.0);
    config.keep_last = settings.keep_last.map_or(config.keep_last, |keep| keep.0);
    config.dedup = settings.dedup.unwrap_or(config.dedup);
    config.full = match settings.full {
        Some(Full::DropOldest) => WhenFull::DropOldest,
        Some(Full::Refuse) => WhenFull::Refuse,
        None => config.full,
    };
    config
}

async fn remove(client: &Client, name: &str, consumer: Option<&str>, output: Output) -> Result<()> {
    let (stream, json) = (client.stream(name), json!({ "event": "removed", "name": name, "consumer": consumer }));
    if let Some(consumer) = consumer {
        stream.remove_consumer(consumer).await?;
        return Ok(output.result(&json, format_args!("{name}: removed the consumer {consumer}"))?);
    }
    // If the store is absent or unavailable, the removal says so.
    if let Ok(streams) = client.all_stream_details().await {
        announce_removal(client, name, &streams, output).await?;
    }
    stream.remove().await?;
    Ok(output.result(&json, format_args!("{name}: removed"))?)
}

/// Says what goes with a stream, and where its messages stay.
async fn announce_removal(client: &Client, name: &str, streams: &[StreamDetails], output: Output) -> Result<()> {
    // The removal itself reports a missing stream or permission.
    let Some(removed) = streams.iter().find(|stream| stream.config.name == name) else { return Ok(()) };
    output.say(format_args!("removing the {} {name} with its messages and dead letters", removed.config.kind));

    let alias = match &removed.rules {
        Some(rules) => rules.alias.clone(),
        None if removed.config.kind == StreamKind::Bucket => format!("KV_{name}"),
        None => name.to_owned(),
    };
    for copy in streams.iter().filter(|stream| stream.rules.as_ref().is_some_and(|rules| copies(rules, &alias))) {
        output.say_always(format_args!("{} keeps the messages that it has copied from {name}", copy.config.name));
    }
    if client.copy_info(name).await?.is_some_and(|info| info.copy.is_some()) {
        output.say_always(format_args!("the hub keeps its own messages of {name}, which is copied across the uplink"));
    }
    Ok(())
}

/// Whether a stream has the origin as its mirror or among its sources.
fn copies(rules: &StreamRules, origin: &str) -> bool {
    let notes: Value = serde_json::from_str(&rules.notes).unwrap_or_default();
    notes["sources"].as_array().into_iter().flatten().chain([&notes["mirror"]]).any(|source| source["name"] == origin)
}

pub(super) async fn list(client: &Client, kind: Option<StreamKind>, stale: bool, output: Output) -> Result<()> {
    let mut streams =
        if stale { client.streams().await? } else { client.current_streams(None).await.map_err(offer_stale)? };
    streams.retain(|info| kind.is_none_or(|kind| kind == info.config.kind));
    let at_limit: Vec<_> = streams.iter().filter(|info| is_full(info)).collect();
    let refusing = futures::future::join_all(at_limit.iter().map(|info| refuses(client, info))).await;
    let full = at_limit.into_iter().zip(refusing).filter(|(_, refuses)| *refuses);
    let full: Vec<_> = full.map(|(info, _)| info.config.clone()).collect();

    let nothing = format!("no {}s", kind.unwrap_or(StreamKind::Stream));
    let listing =
        Listing { head: ["NAME", "KIND", "MESSAGES", "SIZE", "LAST", "CONSUMERS", "TOPICS"], nothing: &nothing };
    let json = |info: &StreamInfo| stream_json(info, full.contains(&info.config));
    listing.print(output, streams, json, |info| {
        let StreamConfig { name, kind, topics, .. } = &info.config;
        let [messages, last, consumers] = [info.messages, info.last_seq, info.consumers.into()].map(|n| n.to_string());
        [name.clone(), kind.to_string(), messages, human::bytes(info.bytes as f64), last, consumers, topics.join(" ")]
    })?;

    for config in full {
        output.say(format_args!("{} is full: it keeps {}", config.name, retention(&config)));
    }
    Ok(())
}

/// Whether a stream is full, and has no copied messages that would make room.
async fn refuses(client: &Client, info: &StreamInfo) -> bool {
    is_full(info) && !matches!(client.copy_health(&info.config.name).await, Ok(Some(health)) if health.makes_room)
}

async fn info(client: &Client, name: &str, stale: bool, output: Output) -> Result<()> {
    let info =
        if stale { client.stream(name).info().await? } else { client.current_info(name).await.map_err(offer_stale)? };
    let consumers = if info.consumers > 0 { client.stream(name).consumers().await? } else { Vec::new() };
    let range =
        if info.messages > 0 { format!(", from {} to {}", info.first_seq, info.last_seq) } else { String::new() };
    let (details, replies, copy) =
        tokio::join!(client.stream_details(name), client.replies(name), client.copy_info(name));
    let rules = details.ok().and_then(|details| details.rules).as_ref().map(rule_words);
    let replies = replies.ok();
    let copy = copy.ok().flatten().and_then(|info| info.copy);
    let health = if copy.is_some() || rules.is_some() { client.copy_health(name).await.ok().flatten() } else { None };
    let copied = copy.map(|copy| {
        let way = if copy.direction == CopyDirection::ToHub { "to" } else { "from" };
        format!("copied    {way} the hub, up to {}; missed {}\n", copy.position.map_or(0, |at| at.seq), copy.missed)
    });
    let orders = orders(client, name, &consumers).await;
    let lines = [
        format!("{:<9} {name}", info.config.kind),
        format!("topics    {}", info.config.topics.join(" ")),
        format!("messages  {} ({}){range}", info.messages, human::bytes(info.bytes as f64)),
        format!("keeps     {}", retention(&info.config)),
        format!("dedup     {}\n", format_duration(info.config.dedup))
            + &copied.unwrap_or_default()
            + &health.as_ref().map(health_lines).unwrap_or_default()
            + &consumers.iter().zip(&orders).filter_map(order_line).collect::<String>()
            + &rules.as_ref().map(|rules| format!("rules     {}\n", rules.join("; "))).unwrap_or_default()
            + &replies.map(|replies| format!("replies   {replies}\n")).unwrap_or_default(),
    ];
    let mut listed = json!({ "consumers": consumers.iter().map(consumer_json).collect::<Value>() });
    for (at, order) in orders.iter().enumerate() {
        listed["consumers"][at]["order_by"] = order.as_ref().map(OrderBy::to_string).into();
    }
    if let Some(rules) = rules {
        listed["rules"] = rules.into();
    }
    if let Some(replies) = replies {
        listed["replies"] = json!(replies);
    }
    if let Some(copy) = copy {
        listed["copy"] =
            json!({ "direction": copy.direction, "seq": copy.position.map(|at| at.seq), "missed": copy.missed });
    }
    if let Some(health) = health {
        let field = if copy.is_some() { "copy" } else { "sources" };
        listed[field]["backlog"] = health.backlog.into();
        listed[field]["problem"] = health.problem.into();
    }
    output.result(&merged(stream_json(&info, refuses(client, &info).await), listed), lines.join("\n"))?;
    if output.is_json() {
        return Ok(());
    }
    let head = ["CONSUMER", "PENDING", "IN PROGRESS", "RETRYING", "DEAD", "MISSED", "FILTER"];
    Ok(Listing { head, nothing: "no consumers" }.print(output, consumers, consumer_json, |info| {
        let [pending, busy, retrying, dead, missed] =
            [info.pending, info.in_progress, info.retrying, info.dead, info.missed].map(|n| n.to_string());
        [info.config.name.clone(), pending, busy, retrying, dead, missed, info.config.filter.join(" ")]
    })?)
}

/// An order is unknown if the store has no leader, or the client may not use the consumer.
async fn orders(client: &Client, stream: &str, consumers: &[ConsumerInfo]) -> Vec<Option<OrderBy>> {
    let asked = consumers.iter().take(MAX_ORDERS).map(|info| async move {
        let consumer = client.stream(stream).consumer(&info.config.name);
        // The rest of `info` is known by now, and must not wait for an election.
        tokio::time::timeout(ORDER_WAIT, consumer.order()).await.ok()?.ok()
    });
    futures::future::join_all(asked).await
}

fn order_line((info, order): (&ConsumerInfo, &Option<OrderBy>)) -> Option<String> {
    let order = order.as_ref().filter(|order| **order != OrderBy::None && !order.is_keyed())?;
    Some(format!("order     {} by {order}\n", human::clean(&info.config.name)))
}

fn health_lines(health: &CopyHealth) -> String {
    let stalled = health.problem.as_ref().map(|problem| format!("stalled   {}\n", human::clean(problem)));
    format!("backlog   {}\n{}", health.backlog, stalled.unwrap_or_default())
}

fn rule_words(rules: &StreamRules) -> Vec<String> {
    let wants_memory = serde_json::from_str::<Value>(&rules.notes).is_ok_and(|notes| notes["storage"] == "memory");
    let flags = [
        (rules.importing, "being imported"),
        (rules.retention == Retention::WorkQueue, "removes acknowledged messages"),
        (rules.retention == Retention::Interest, "keeps only what a consumer needs"),
        (rules.sealed, "sealed"),
        (rules.no_ack, "acknowledgements do not wait for the store"),
        (rules.deny_delete, "no deletes"),
        (rules.deny_purge, "no purges"),
        (wants_memory, "on disk, although memory was asked for"),
    ];
    let set = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, words)| words.to_owned());
    [format!("{} in JetStream", rules.alias)].into_iter().chain(set).collect()
}

fn retention(config: &StreamConfig) -> String {
    let full = if config.full == WhenFull::Refuse { "then refuses more" } else { "then drops the oldest" };
    let limits = [
        config.keep.map(|time| format!("messages for {}", format_duration(time))),
        config.keep_last.filter(|count| *count < u64::MAX).map(|count| {
            format!("the last {count} per {}", if config.kind == StreamKind::Bucket { "key" } else { "topic" })
        }),
        config.keep_count.map(|count| format!("up to {count} messages")),
        config.keep_bytes.map(|bytes| format!("up to {}", format_size(bytes))),
        config.keep_count.or(config.keep_bytes).map(|_| full.to_owned()),
    ];
    let all = if config.kind == StreamKind::Queue { "all unfinished jobs" } else { "everything" };
    limits.into_iter().flatten().reduce(|a, b| format!("{a}, {b}")).unwrap_or_else(|| all.to_owned())
}

fn merged(mut object: Value, mut more: Value) -> Value {
    if let (Some(object), Some(more)) = (object.as_object_mut(), more.as_object_mut()) {
        object.append(more);
    }
    object
}

fn config_json(config: &StreamConfig) -> Value {
    json!({
        "name": config.name, "kind": config.kind, "topics": config.topics, "full": config.full,
        "keep_ms": config.keep.map(|time| time.as_millis() as u64), "dedup_ms": config.dedup.as_millis() as u64,
        "keep_bytes": config.keep_bytes, "keep_count": config.keep_count, "keep_last": config.keep_last,
    })
}

fn stream_json(info: &StreamInfo, is_full: bool) -> Value {
    let mut size = json!({
        "messages": info.messages, "bytes": info.bytes, "first_seq": info.first_seq, "last_seq": info.last_seq,
        "consumer_count": info.consumers, "is_full": is_full,
    });
    if info.is_stale {
        size["stale"] = true.into();
    }
    merged(config_json(&info.config), size)
}

pub(super) fn consumer_json(info: &ConsumerInfo) -> Value {
    json!({
        "name": info.config.name, "filter": info.config.filter, "max_deliveries": info.config.max_deliveries,
        "ack_wait_ms": info.config.ack_wait.as_millis() as u64, "pending": info.pending,
        "in_progress": info.in_progress, "retrying": info.retrying, "dead": info.dead, "missed": info.missed,
    })
}
