//! `sinew kv`: reads and writes the keys of buckets.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sinew_client::streams::{Bucket, Entry, Put, Rejection, StreamConfig, StreamError, StreamKind, WatchEvent};
use sinew_client::{Client, Reconnect};
use sinew_wire::Mark;
use sinew_wire::arrays::ArrayError;

use super::manage;
use super::session::{ensure_current, offer_stale, report_stale, work_with};
use crate::cli::{Common, KeyChange, KeyPath, KvCommand};
use crate::commands::connect::{connect, connect_copier};
use crate::commands::payload::{self, Payload};
use crate::commands::signals::Signals;
use crate::commands::table::Listing;
use crate::escape;
use crate::exit::{Code, failure};
use crate::output::Output;
use crate::stdout::{Stdout, stdout_closed};

/// The characters of a value that a table shows.
const PREVIEW: usize = 60;

pub(crate) async fn run(command: KvCommand, common: Common, output: Output) -> Result<Code> {
    let client = match command {
        KvCommand::Ls { .. } | KvCommand::History { .. } => connect_copier(&common, "sinew kv").await?,
        _ => connect(&common, "sinew kv", Reconnect::default()).await?,
    };
    work_with(client, &common, async |client| match command {
        KvCommand::Put { change, value, file, ttl } => {
            let value = payload::read(value.as_deref(), file.as_deref()).await?;
            let put = client.bucket(&change.key.bucket).await?.put(&change.key.key, value);
            write(ttl.into_iter().fold(put, Put::ttl), &change, "stored", output).await
        }
        KvCommand::Delete(change) => {
            write(Bucket::existing(client, &change.key.bucket).delete(&change.key.key), &change, "deleted", output)
                .await
        }
        KvCommand::Purge(change) => {
            write(Bucket::existing(client, &change.key.bucket).purge(&change.key.key), &change, "purged", output).await
        }
        KvCommand::Get { key, stale, raw } => get(client, &key, stale, raw, output).await,
        KvCommand::Ls { keys: None, stale } => manage::list(client, Some(StreamKind::Bucket), stale, output).await,
        KvCommand::Ls { keys: Some(keys), stale } => {
            let bucket = Bucket::existing(client, &keys.bucket);
            let entries = if stale {
                bucket.entries_stale(&keys.key).await?
            } else {
                bucket.entries(&keys.key).await.map_err(offer_stale)?
            };
            table(&keys, entries, output)?;
            ensure_current(client, &keys.bucket, stale).await
        }
        KvCommand::History { key, stale } => {
            let bucket = Bucket::existing(client, &key.bucket);
            let entries = if stale {
                bucket.history_stale(&key.key).await?
            } else {
                bucket.history(&key.key).await.map_err(offer_stale)?
            };
            table(&key, entries, output)?;
            ensure_current(client, &key.bucket, stale).await
        }
        KvCommand::Create(new) => manage::create(client, StreamConfig::bucket(&new.name), &new.settings, output).await,
        KvCommand::Watch { keys, count } => {
            let mut signals = Signals::listen()?;
            tokio::select! {
                watched = watch(client, &keys, count.unwrap_or(u64::MAX), output) => watched,
                () = signals.next() => Ok(()),
                () = stdout_closed() => Ok(()),
            }
        }
    })
    .await
}

async fn write(put: Put, change: &KeyChange, done: &str, output: Output) -> Result<()> {
    let KeyPath { bucket, key } = &change.key;
    let result = change.if_revision.into_iter().fold(put, Put::if_revision).await;
    if let Some(current) = result.as_ref().err().and_then(StreamError::current_revision).filter(|_| output.is_json()) {
        output.result(&json!({ "event": "conflict", "bucket": bucket, "key": key, "revision": current }), "")?;
    }
    let revision = explained(result, &change.key)?;
    if revision == 1 {
        output.hint(format_args!("the bucket {bucket} is new; if its name is mistyped: sinew stream rm {bucket}"));
    }

    let json = json!({ "bucket": bucket, "key": key, "revision": revision });
    Ok(output.result(&json, format_args!("{bucket}/{key}: {done}, revision {revision}"))?)
}

async fn get(client: &Client, path: &KeyPath, stale: bool, raw: bool, output: Output) -> Result<()> {
    let bucket = Bucket::existing(client, &path.bucket);
    let entry = explained(if stale { bucket.get_stale(&path.key).await } else { bucket.get(&path.key).await }, path)?;
    let Some(entry) = entry else {
        ensure_current(client, &path.bucket, stale).await?;
        return Err(failure(Code::NobodyThere, format!("{}/{} has no value", path.bucket, path.key)));
    };

    let mut out = Stdout::new();
    if raw {
        out.put(&entry.value);
    } else if output.is_json() {
        out.json(&entry_json(path, &entry))?;
    } else {
        output.hint(format_args!("revision {}", entry.revision));
        out.put_untrusted(&entry.value);
        out.put(b"\n");
    }
    out.write().await?;
    ensure_current(client, &path.bucket, stale).await
}

async fn watch(client: &Client, keys: &KeyPath, mut left: u64, output: Output) -> Result<()> {
    let (mut watch, mut out) = (client.bucket(&keys.bucket).await?.watch(&keys.key).await?, Stdout::new());
    output.say(format_args!("watching {}/{}", keys.bucket, keys.key));
    while left > 0 {
        let event = watch.next().await?;
        left -= u64::from(matches!(event, WatchEvent::Entry(_)));
        match event {
            WatchEvent::Entry(entry) if output.is_json() => out.json(&entry_json(keys, &entry))?,
            WatchEvent::Entry(entry) => {
                out.put_untrusted(entry.key.as_bytes());
                out.put(if entry.deleted { b" deleted" } else { b" = " });
                out.put_untrusted(&entry.value);
                out.put(b"\n");
            }
            WatchEvent::Lagged(missed) if output.is_json() => {
                out.json(&json!({ "event": "lagged", "missed": missed }))?
            }
            WatchEvent::Lagged(missed) => output.say_always(format_args!("lagged: missed {missed} changes")),
            WatchEvent::Stale => report_stale(true, output),
            WatchEvent::Resumed => report_stale(false, output),
            _ => {}
        }
        out.write().await?;
    }
    Ok(())
}

fn table(path: &KeyPath, entries: Vec<Entry>, output: Output) -> Result<()> {
    let listing = Listing { head: ["KEY", "REVISION", "TIME", "VALUE"], nothing: "no values" };
    let cells = |entry: &Entry| {
        let mut value = match converted(entry) {
            _ if entry.deleted => "(deleted)".to_owned(),
            Some(Ok(json)) => escape::payload(&json).into_owned(),
            Some(Err(error)) => format!("({error})"),
            None => escape::payload(&entry.value).into_owned(),
        };
        if let Some((end, _)) = value.char_indices().nth(PREVIEW) {
            value.replace_range(end.., "...");
        }
        [
            entry.key.clone(),
            entry.revision.to_string(),
            humantime::format_rfc3339_seconds(entry.time).to_string(),
            value,
        ]
    };
    Ok(listing.print(output, entries, |entry| entry_json(path, entry), cells)?)
}

/// The value as JSON, if it has arrays.
fn converted(entry: &Entry) -> Option<Result<Vec<u8>, ArrayError>> {
    (entry.mark == Some(Mark::Arrays)).then(|| payload::arrays_as_json(&entry.value))
}

fn entry_json(path: &KeyPath, entry: &Entry) -> Value {
    let time = humantime::format_rfc3339_millis(entry.time).to_string();
    let mut json = json!({ "bucket": path.bucket, "key": entry.key, "revision": entry.revision, "time": time });
    let lists = converted(entry).transpose().unwrap_or_else(|error| {
        json["unreadable"] = error.to_string().into();
        None
    });
    match Payload::of(lists.as_deref().unwrap_or(&entry.value[..])) {
        _ if entry.deleted => json["deleted"] = true.into(),
        Payload::Text(text) => json["value"] = text.into(),
        Payload::Bytes(base64) => json["value_b64"] = base64.into(),
    }
    if entry.is_stale {
        json["stale"] = true.into();
    }
    json
}

fn explained<T>(result: Result<T, StreamError>, KeyPath { bucket, key }: &KeyPath) -> Result<T> {
    if let Err(StreamError::Rejected(Rejection::NoLog | Rejection::NoStreamFor(_))) = result {
        return Err(failure(Code::NobodyThere, format!("there is no bucket named {bucket}: see `sinew kv ls`")));
    }
    result.with_context(|| format!("{bucket}/{key}"))
}
