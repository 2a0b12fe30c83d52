//! Creates, changes, describes and removes streams.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use sinew_wire::Cause;
use sinew_wire::stream::{Breach, Feed, Operation, Rejection, StreamDetails, TopicInfo};

use super::call::{ATTEMPTS, Answer, Call, ListRequest, Listing, success};
use super::sources;
use crate::format::error::ApiError;
use crate::format::stream::{Storage, StreamConfig};
use crate::format::{json, names, time};
use crate::log::scope_in;

/// The subjects in one response.
const MAX_SUBJECTS: usize = 100_000;

pub(super) async fn account(call: &Call<'_>) -> Answer {
    let (mut streams, mut consumers, mut memory, mut storage) = (0, call.shared.consumers.readers(), 0, 0);
    let count = |stream: StreamDetails| {
        (streams, consumers) = (streams + 1, consumers + u64::from(stream.consumers));
        *if StreamConfig::of(&stream).storage == Storage::Memory { &mut memory } else { &mut storage } += stream.bytes;
    };
    call.log.streams(None, count).await?;
    Ok(json!({
        "memory": memory,
        "storage": storage,
        "reserved_memory": 0,
        "reserved_storage": 0,
        "streams": streams,
        "consumers": consumers,
        "limits": {
            "max_memory": -1,
            "max_storage": -1,
            "max_streams": -1,
            "max_consumers": -1,
            "max_ack_pending": -1,
            "memory_max_stream_bytes": -1,
            "storage_max_stream_bytes": -1,
            "max_bytes_required": false,
        },
        "api": { "level": sinew_nats::API_LEVEL, "total": call.shared.requests.get() - 1, "errors": call.shared.errors.get() },
    }))
}

pub(super) async fn list(call: &Call<'_>, names_only: bool) -> Answer {
    let ListRequest { offset, subject } = json::parse(call.payload)?;
    let pattern = Some(subject).filter(|subject| !matches!(subject.as_str(), "" | ">"));
    let mut listing = Listing::new(offset, names_only);
    let add = |stream| listing.add(|| if names_only { names::alias(&stream).into() } else { describe(call, &stream) });
    match pattern.map(|subject| names::pattern(&subject)).transpose() {
        Ok(pattern) => call.log.streams(pattern.map(|pattern| pattern.to_string()), add).await?,
        Err(_matches_nothing) => {}
    }

    let mut page = listing.finish("streams");
    for info in page["streams"].as_array_mut().into_iter().flatten() {
        sources::add_progress(call, info).await?;
    }
    Ok(page)
}

fn parse(call: &Call<'_>, name: &str) -> Result<StreamConfig, ApiError> {
    let config = StreamConfig::parse(json::object(call.payload)?)?;
    if config.name == name { Ok(config) } else { Err(ApiError::name_mismatch()) }
}

/// The stream with this alias, if there is one.
async fn find(call: &Call<'_>, alias: &str) -> Result<Option<StreamDetails>, Rejection> {
    match call.log.stream(alias).await {
        Err(Rejection::NoSuchStream(_)) => Ok(None),
        found => found.map(Some),
    }
}

pub(super) async fn create(call: &Call<'_>, alias: &str) -> Answer {
    let config = parse(call, alias)?;
    if config.sealed {
        return Err(ApiError::stream_config("stream configuration for create can not be sealed"));
    }
    let names = config.names();
    for name in names.iter().cycle().take(ATTEMPTS) {
        let (name, old) = match find(call, alias).await? {
            Some(stream) if StreamConfig::of(&stream).is_like(&config) => {
                return describe_fully(call, &stream).await;
            }
            // Sinew's own tools have made it with the same limits, and now it gets its rules.
            Some(stream)
                if stream.rules.is_none() && config.definition(&stream.config.name, true).config == stream.config =>
            {
                (stream.config.name.clone(), Some(stream))
            }
            Some(_) => {
                return Err(ApiError::invalid(10_058, "stream name already in use with a different configuration"));
            }
            None => (name.clone(), None),
        };
        if let Some(mut created) = define(call, &config, &name, old.as_ref()).await? {
            created["did_create"] = old.is_none().into();
            return Ok(created);
        }
    }
    Err(ApiError::stream_config(format!("other streams have the names {}", names.join(" and "))))
}

pub(super) async fn update(call: &Call<'_>, alias: &str) -> Answer {
    let (config, stream) = (parse(call, alias)?, call.log.stream(alias).await?);
    let old = StreamConfig::of(&stream);
    let config = config.replacing(&old);
    old.check_update(&config)?;
    if stream.rules.as_ref().is_some_and(|rules| rules.importing) {
        return Err(Breach::Importing.into());
    }
    define(call, &config, &stream.config.name, Some(&stream)).await?.ok_or_else(ApiError::no_stream)
}

/// Returns `None` if the name is taken.
async fn define(
    call: &Call<'_>,
    config: &StreamConfig,
    name: &str,
    old: Option<&StreamDetails>,
) -> Result<Option<Value>, ApiError> {
    let nodes = call.check_replicas(config.num_replicas)?;
    // A log has an odd number of replicas.
    let replicas = match config.num_replicas as u8 {
        even @ (2 | 4) if i64::from(even) < nodes => even + 1,
        even @ (2 | 4) => even - 1,
        odd => odd,
    };
    // Clients send 1 by default, so it is no choice against more.
    call.log.store.prepare(name, if replicas == 1 { 0 } else { replicas }).await?;

    let feed = sources::feed(call, config).await?;
    let operation = match feed != Feed::default() || old.is_some_and(StreamConfig::is_declared) {
        true => Operation::Declare(Box::new(config.declaration(name, old.is_some())), Box::new(feed)),
        false => Operation::Define(Box::new(config.definition(name, old.is_some()))),
    };
    match call.log.store.execute(operation).await {
        Ok(_) => {}
        Err(rejection) if rejection.cause() == Some(Cause::Overlap) => {
            return Err(ApiError::invalid(10_065, "subjects overlap with an existing stream"));
        }
        Err(Rejection::Conflict(_)) => return Ok(None),
        Err(Rejection::Invalid(text)) => return Err(ApiError::stream_config(text)),
        Err(rejection) => return Err(rejection.into()),
    }
    describe_fully(call, &call.log.stream(&config.name).await?).await.map(Some)
}

pub(super) async fn delete(call: &Call<'_>, alias: &str) -> Answer {
    let stream = call.log.stream(alias).await?;
    match call.log.store.execute(Operation::Remove(stream.config.name)).await {
        Ok(_) | Err(Rejection::NoSuchStream(_)) => call.shared.consumers.remove_readers(stream.id),
        Err(rejection) => return Err(rejection.into()),
    }
    call.port.reconfigured.send_replace(());
    call.log.catalog.sync().await;
    Ok(success())
}

pub(super) async fn info(call: &Call<'_>, alias: &str) -> Answer {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct InfoRequest {
        deleted_details: bool,
        subjects_filter: String,
        offset: usize,
    }
    let InfoRequest { deleted_details, subjects_filter, offset } = json::parse(call.payload)?;
    let stream = call.log.stream_in_full(alias, deleted_details).await?;
    let mut info = describe_fully(call, &stream).await?;
    sources::add_hub(call, &stream, &mut info).await?;
    let (subjects, total) = count_subjects(call, &stream, &subjects_filter, offset).await?;
    (info["total"], info["offset"]) = (total.into(), offset.min(total).into());
    info["limit"] = if subjects_filter.is_empty() { 0 } else { MAX_SUBJECTS }.into();
    if !subjects.is_empty() {
        info["state"]["subjects"] = subjects.into();
    }
    Ok(info)
}

/// The messages of each subject from `offset` on, and the number of all subjects.
async fn count_subjects(
    call: &Call<'_>,
    stream: &StreamDetails,
    filter: &str,
    offset: usize,
) -> Result<(Map<String, Value>, usize), ApiError> {
    let (mut subjects, mut total, mut last) = (Map::new(), 0, String::new());
    let Ok(pattern) = names::pattern(filter) else { return Ok((subjects, 0)) };
    let scope = scope_in(stream, if filter == ">" { Vec::new() } else { vec![pattern.to_string()] });
    let count = |row: TopicInfo| {
        total += usize::from(row.topic != last);
        if total > offset && total - offset <= MAX_SUBJECTS {
            let count = subjects.entry(names::subject(&row.topic)).or_insert_with(|| 0.into());
            *count = (count.as_u64().unwrap_or(0) + row.messages).into();
        }
        last = row.topic;
    };

    call.log.store.each_topic(&scope, stream.last.0, count).await?;
    Ok((subjects, total))
}

async fn describe_fully(call: &Call<'_>, stream: &StreamDetails) -> Answer {
    let mut info = describe(call, stream);
    sources::add_progress(call, &mut info).await?;
    Ok(info)
}

fn describe(call: &Call<'_>, stream: &StreamDetails) -> Value {
    let ((first, first_ms), (last, last_ms)) = (stream.first, stream.last);
    let mut state = json!({
        "messages": stream.messages,
        "bytes": stream.bytes,
        "first_seq": if last == 0 { 0 } else { first },
        "first_ts": time::text(first_ms),
        "last_seq": last,
        "last_ts": time::text(last_ms),
        "consumer_count": stream.consumers as usize + call.shared.consumers.readers_of(stream.id).len(),
    });
    let deleted = (last + 1).saturating_sub(first + stream.messages);
    for (field, count) in [("num_subjects", stream.topics.unwrap_or(0)), ("num_deleted", deleted)]
        .into_iter()
        .filter(|(_, count)| *count > 0)
    {
        state[field] = count.into();
    }
    if !stream.gaps.is_empty() {
        state["deleted"] = json!(stream.gaps);
    }
    let created = if stream.created_ms == 0 { first_ms } else { stream.created_ms };
    json!({ "config": StreamConfig::of(stream), "created": time::text(created), "state": state, "ts": time::text(time::now_ms()) })
}
