//! `sinew store`: the replicas of the realm's log.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use sinew_client::Reconnect;
use sinew_replica::{IndexRecovery, Recovery, ReplicaStatus, Status, StoreRequest};

use super::backup;
use super::connect::{connect, connect_to_named};
use super::table::Listing;
use crate::cli::{Common, Store, StoreCommand};
use crate::exit::Code;
use crate::human;
use crate::output::Output;

pub(crate) async fn run(store: Store, common: Common, output: Output) -> Result<Code> {
    let request = match store.command.unwrap_or(StoreCommand::Status) {
        StoreCommand::Status => StoreRequest::Status,
        StoreCommand::Add { node, read_only } => StoreRequest::Add { node, read_only },
        StoreCommand::Remove { node } => StoreRequest::Remove { node },
        StoreCommand::Replace { old, new } => StoreRequest::Replace { old, new },
        StoreCommand::Want { replicas } => StoreRequest::Want { replicas },
        StoreCommand::Upgrade => StoreRequest::Upgrade,
        StoreCommand::ConfirmTime => StoreRequest::ConfirmTime,
        StoreCommand::Backup { dir, host } => return backup::run(&dir, &host, &common, output).await,
        StoreCommand::Recover { force, .. } => return recover(force, &common, output).await,
    };
    let status: Status = ask(&common, &request).await?;
    print_status(&status, output)?;
    if matches!(request, StoreRequest::Upgrade) {
        output.say(format_args!("the log has format {}", status.format));
    }

    let Some(problem) = status.problem else { return Ok(Code::Ok) };
    output.error(problem);
    Ok(if matches!(request, StoreRequest::Status) { Code::Failure } else { Code::Ok })
}

async fn ask<T: DeserializeOwned>(common: &Common, request: &StoreRequest) -> Result<T> {
    let client = match request {
        // The node that answers takes over.
        StoreRequest::Recover { .. } | StoreRequest::RecoverAhead => connect_to_named(common, "sinew store").await?,
        _ => connect(common, "sinew store", Reconnect::never()).await?,
    };
    let reply = client.manage_store(serde_json::to_vec(request)?).await;
    let _the_reply_counts = client.close().await;
    serde_json::from_slice(&reply?).context("cannot read the node's reply")
}

fn print_status(status: &Status, output: Output) -> Result<()> {
    if output.is_json() {
        return Ok(output.result(status, "")?);
    } else if status.replicas.is_empty() {
        return Ok(());
    }
    let listing = Listing { head: ["NAME", "ID", "ROLE", "STATE", "BEHIND", "FREE"], nothing: "" };
    listing.print(output, &status.replicas, |replica| *replica, |replica| cells(replica))?;
    let tolerance = match status.may_fail {
        None => "messages cannot be stored".to_owned(),
        Some(0) => "no voting replica may fail".to_owned(),
        Some(1) => "1 more replica may fail".to_owned(),
        Some(count) => format!("{count} more replicas may fail"),
    };
    output.say(format_args!("{} up to batch {}; {tolerance}", human::bytes(status.bytes as f64), status.applied));
    for replica in status.replicas.iter().filter(|replica| replica.role == "joining") {
        output.say(format_args!(
            "{} is joining in the background; `sinew store` on that node shows its state",
            replica.name
        ));
    }
    if status.replicas.iter().filter(|replica| replica.role != "read-only").count() < status.wanted.into() {
        output
            .say(format_args!("{} replicas are wanted; the others are added when suitable nodes join", status.wanted));
    }
    if status.unconfirmed_ms > 0 {
        output.say(format_args!(
            "retention by age leaves out a jump of {}; set the clock, or run `sinew store confirm-time` if it is right",
            human::age(status.unconfirmed_ms / 1_000)
        ));
    }
    if status.may_upgrade() {
        output.say("the log has an earlier format; `sinew store upgrade` switches it to the newest");
    }
    Ok(())
}

fn cells(replica: &ReplicaStatus) -> [String; 6] {
    let state = match (replica.up, replica.full) {
        _ if replica.differs => "differs",
        _ if replica.stalled => "hangs",
        (false, _) if replica.role == "joining" => "-",
        (false, _) => "down",
        (true, true) => "full",
        (true, false) => "up",
    };
    let free = if replica.up { human::bytes(replica.free_bytes as f64) } else { "-".to_owned() };
    let id = human::short(&replica.node);
    [replica.name.clone(), id, replica.role.clone(), state.to_owned(), replica.behind.to_string(), free]
}

fn describe_index(index: &IndexRecovery) -> Vec<String> {
    let IndexRecovery::Refilled(streams) = index else {
        return vec!["the index is damaged; the log files rebuild all of it".to_owned()];
    };

    let consequences = [
        "the index is lost, and the log files cannot rebuild it; prefer another replica or a backup",
        "lost: messages in rewritten files, dead letters, and keys whose last value is uncertain",
        "the other messages get new numbers and are delivered again, also finished, purged and refused ones",
    ];
    let counts =
        streams.iter().map(|it| format!("{}: {} messages, and {} at the last checkpoint", it.name, it.has, it.had));
    consequences.map(str::to_owned).into_iter().chain(counts).collect()
}

async fn recover(force: bool, common: &Common, output: Output) -> Result<Code> {
    let request = if force { StoreRequest::RecoverAhead } else { StoreRequest::Recover { confirm: false } };
    let recovery: Recovery = ask(common, &request).await?;
    let Recovery { node, last_batch, last_time, .. } = &recovery;
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*last_time));
    let written = if *last_time > 0 { format!(", written at {time}") } else { String::new() };
    let mut lines = vec![format!("{node} has the log up to batch {last_batch}{written}")];
    lines.extend(recovery.lost.iter().map(|&(first, last)| match last {
        u64::MAX => format!("lost to damage: all batches from {first}"),
        _ if first == last => format!("lost to damage: batch {first}"),
        _ => format!("lost to damage: batches {first} to {last}"),
    }));
    lines.extend(recovery.index.iter().flat_map(describe_index));
    lines.extend(recovery.ahead.iter().map(|(other, last)| format!("{other} has more: up to batch {last}")));
    lines.extend(recovery.silent.iter().map(|other| {
        format!("{other} has lost its replica or does not answer; if it still has one, make sure that it is stopped")
    }));
    output.result(&recovery, lines.join("\n"))?;
    if recovery.done {
        output.say(format_args!("{node} has taken over; `sinew store` shows the replicas"));
        return Ok(Code::Ok);
    }
    output.error(format_args!("nothing was changed; add --force to continue with only what {node} has"));
    Ok(Code::Failure)
}
