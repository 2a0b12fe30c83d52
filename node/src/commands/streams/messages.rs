//! `sinew stream get`, `topics` and `purge`.

use anyhow::Result;
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{Purge, StoredMessage, Stream, TopicInfo};

use super::session::ensure_current;
use crate::cli::{Matching, StreamGet, StreamPurge};
use crate::commands::subscribe::stored::print_json;
use crate::commands::table::Listing;
use crate::exit::{Code, failure};
use crate::human;
use crate::output::Output;
use crate::stdout::Stdout;

fn filtered(client: &Client, matching: &Matching) -> Stream {
    matching.patterns.iter().fold(client.stream(&matching.name), Stream::filter)
}

pub(super) async fn get(client: &Client, flags: &StreamGet, output: Output) -> Result<()> {
    let (stream, Matching { name, patterns }) = (filtered(client, &flags.matching), &flags.matching);
    let found = match flags.seq {
        Some(seq) => stream.get(seq).await?,
        None => stream.last().await?,
    };
    let Some(message) = found else {
        ensure_current(client, name, flags.stale).await?;
        let number = flags.seq.map_or_else(String::new, |seq| format!(" {seq}"));
        let on = if patterns.is_empty() { String::new() } else { format!(" on {}", patterns.join(" ")) };
        return Err(failure(Code::NobodyThere, format!("{name} has no message{number}{on}")));
    };

    print(&message, flags.raw, output).await?;
    ensure_current(client, name, flags.stale).await
}

async fn print(message: &StoredMessage, raw: bool, output: Output) -> Result<()> {
    let mut out = Stdout::new();
    if raw {
        out.put(message.payload());
    } else if output.is_json() {
        return print_json(message, output).await;
    } else {
        let (time, deleted) = (humantime::format_rfc3339_seconds(message.time()), message.is_deletion());
        let what = if deleted { "deletion" } else { "message" };
        output.hint(format_args!("{what} {} on {}, stored at {time}", message.seq(), human::clean(message.topic())));
        out.put_untrusted(message.payload());
        out.put(b"\n");
    }
    Ok(out.write().await?)
}

pub(super) async fn topics(client: &Client, matching: &Matching, output: Output) -> Result<()> {
    let topics = filtered(client, matching).topics().await?;
    let json = |row: &TopicInfo| json!({ "topic": row.topic, "messages": row.messages, "last_seq": row.last_seq });
    let cells = |row: &TopicInfo| [row.topic.clone(), row.messages.to_string(), row.last_seq.to_string()];
    Ok(Listing { head: ["TOPIC", "MESSAGES", "LAST"], nothing: "no messages" }.print(output, topics, json, cells)?)
}

pub(super) async fn purge(client: &Client, flags: &StreamPurge, output: Output) -> Result<()> {
    let purge = flags.from_seq.into_iter().fold(filtered(client, &flags.matching).purge(), Purge::from_seq);
    let purge = flags.to_seq.into_iter().fold(purge, Purge::to_seq);
    let (name, messages) = (&flags.matching.name, flags.keep_newest.into_iter().fold(purge, Purge::keep_newest).await?);
    let plural = if messages == 1 { "" } else { "s" };
    let json = json!({ "event": "purged", "name": name, "messages": messages });
    Ok(output.result(&json, format_args!("{name}: removed {messages} message{plural}"))?)
}
