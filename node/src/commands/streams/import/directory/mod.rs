//! `sinew stream import DIRECTORY`: adds what another store or a backup holds to the realm's store.

mod compare;
mod copy;
mod disk;
mod feed;
mod objects;
mod plan;
mod source;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{Rejection, Replicas, StreamError};
use sinew_replica::serve::Archive;
use sinew_replica::{LogError, Status, StoreRequest, store_directory};
use sinew_store::Directory;
use sinew_wire::stream::DEAD_LETTERS;

use self::compare::{Compared, compare};
use self::copy::{add_schedules, copy};
use self::disk::CopyOnWrite;
use self::plan::Plan;
use self::source::Source;
use super::writer::{Copied, progress_bar};
use crate::cli::{Common, StreamImport};
use crate::commands::connect::connect_copier;
use crate::commands::streams::session::{expect_stale_reads, work_with};
use crate::exit::{Code, usage};
use crate::human;
use crate::output::Output;

/// Whether the argument names files. A server may be given as a bare host, and a directory may have that name too.
pub(super) fn is_meant(source: &str) -> bool {
    let has_slash = source.trim_end_matches('/').contains('/') && !source.contains("://") && !source.contains('@');
    has_slash || source.starts_with(['.', '/']) || files_in(Path::new(source)).is_some()
}

pub(super) async fn run(flags: &StreamImport, common: &Common, output: Output) -> Result<Code> {
    let archive = open(Path::new(&flags.source), output)?;
    let sources = select(&archive, &flags.names)?;
    if flags.dry_run {
        sources.iter().try_for_each(|source| show(source, output))?;
        return Ok(Code::Ok);
    }
    let Some(first) = sources.first() else {
        output.say("it holds no streams, buckets or queues");
        return Ok(Code::Ok);
    };

    work_with(connect_copier(common, "sinew stream import").await?, common, async |client| {
        client.replicate(first.name(), Replicas::default()).await?;
        let reply = client.manage_store(serde_json::to_vec(&StoreRequest::Status)?).await?;
        let status: Status = serde_json::from_slice(&reply)?;
        let log = u64::from_str_radix(&status.log, 16).context("the node knows no log; see `sinew store`")?;

        let is_named = !flags.names.is_empty();

        let mut partial = Vec::new();
        for source in &sources {
            let name = source.name();
            let imported = async {
                let plan = Plan::open(client, source, log == archive.log()).await?;
                if !plan.is_same {
                    note_copies(client, source, output).await?;
                }
                import(plan, is_named, output).await
            };
            match imported.await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) if stops_all(&error) => return Err(error.context(name.to_owned())),
                Err(error) => {
                    let json = json!({ "event": "failed", "name": name, "problem": format!("{error:#}") });
                    output.result(&json, format_args!("{name}: {error:#}"))?;
                }
            }
            partial.push(name);
        }

        ensure!(
            partial.is_empty(),
            "not all of {} is here, so keep the directory. Repeating the command continues a stream that has \
             stopped, but neither settles conflicts nor brings back what was removed here",
            partial.join(", ")
        );
        Ok(())
    })
    .await
}

/// Accepts a node's data directory, a backup, their `store`, or the directory of the files.
fn files_in(path: &Path) -> Option<PathBuf> {
    [path.to_owned(), path.join("0"), store_directory(path)].into_iter().find(|files| files.join("vote").is_file())
}

fn open(path: &Path, output: Output) -> Result<Archive> {
    path.read_dir().map_err(|error| usage(format_args!("cannot read {}: {error}", path.display())))?;

    let files = files_in(path);
    let nearby = [path.to_owned(), path.join("store")].into_iter().flat_map(|parent| parent.read_dir()).flatten();
    for other in nearby.flatten().map(|entry| entry.path()) {
        if files_in(&other).is_some_and(|found| Some(found) != files) {
            output.say_always(format_args!("note: {} holds a store that is read only if you name it", other.display()));
        }
    }
    let files =
        files.ok_or_else(|| usage(format_args!("{} holds no store that this user can read", path.display())))?;

    crate::runtime::raise_file_limit();
    let context = || format!("cannot read {}", files.display());
    let disk = CopyOnWrite::of(&files).with_context(context)?;
    match Archive::open(&Directory::new(Arc::new(disk), rand::random())) {
        Err(LogError::Damaged(problem)) => Err(LogError::Damaged(format!(
            "{problem}. If a node is writing there, import a backup of it. Otherwise use another replica, \
             or start a node with `--mesh off` on a copy and run `sinew store recover`"
        ))),
        opened => opened,
    }
    .with_context(context)
}

fn select<'a>(archive: &'a Archive, names: &[String]) -> Result<Vec<Source<'a>>> {
    let all: Vec<_> = archive.state(|state| state.streams().map(|stream| stream.config.name).collect())?;
    let mut sources = all.iter().map(|name| Source::read(archive, name)).collect::<Result<Vec<_>>>()?;
    if let Some(name) = names.iter().find(|name| !sources.iter().any(|source| source.is_named(name))) {
        return Err(usage(format_args!("the directory holds nothing named {name}; --dry-run without names lists all")));
    }

    sources.retain(|source| match names {
        [] => source.name() != DEAD_LETTERS || source.stream.messages > 0 || !source.consumers.is_empty(),
        _ => names.iter().any(|name| source.is_named(name)),
    });
    Ok(feed::origins_first(sources))
}

fn show(source: &Source<'_>, output: Output) -> Result<()> {
    let name = source.name();
    let messages = source.stream.messages;
    let consumers = source.consumers.len();
    let size = human::bytes(source.stream.bytes as f64);

    let json = json!({ "name": name, "messages": messages, "bytes": source.stream.bytes, "consumers": consumers });
    Ok(output.result(&json, format_args!("{name}: {messages} messages, {size}, {consumers} consumers"))?)
}

/// Whether the next stream would fail in the same way.
fn stops_all(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref(),
        Some(
            StreamError::Unknown(_)
                | StreamError::Closed
                | StreamError::Rejected(Rejection::Unavailable(_) | Rejection::DiskFull | Rejection::Store(_))
        )
    )
}

/// A copy that runs here does not know that it has had the messages of its origin before.
async fn note_copies(client: &Client, source: &Source<'_>, output: Output) -> Result<()> {
    let copies: Vec<_> = source.archive.state(|state| {
        let copies = state.streams().filter(|copy| state.origins(copy.id).contains(&Some(source.stream.id)));
        copies.map(|copy| copy.config.name).collect()
    })?;

    for copy in copies {
        if client.stream_details(&copy).await.is_ok() {
            output
                .say_always(format_args!("note: {copy} takes the imported messages of {} for new ones", source.name()));
        }
    }
    Ok(())
}

/// Returns whether all of the stream is here now.
async fn import(plan: Plan<'_>, is_named: bool, output: Output) -> Result<bool> {
    let source = plan.source;
    let name = source.name();
    if plan.restores_feed() {
        expect_stale_reads();
    }

    let bar = progress_bar(name, source.stream.last.0, output)?;
    let warn = |text: String| bar.suspend(|| output.say_always(format_args!("warning: {name}: {text}")));
    feed::check(&plan, is_named, warn).await?;
    let copied = copy(&plan, |seq| bar.set_position(seq), warn).await?;

    bar.set_message(format!("{name}: comparing"));
    let conflict = |key: &str| {
        let json = json!({ "event": "conflict", "name": name, "key": key });
        let words = format!(
            "{name}: conflict: {} is different, or deleted on one side, and stays as it is here",
            human::clean(key)
        );
        Ok(bar.suspend(|| output.result(&json, words))?)
    };
    let compared = compare(&plan, conflict, |seq| bar.set_position(seq)).await?;
    add_schedules(&plan, warn).await?;
    feed::resume(&plan, warn).await?;
    bar.finish_and_clear();

    report(name, &copied, &compared, output)?;
    if plan.shared > 0 && compared.missing + compared.finished > 0 {
        output.say(format_args!("{name}: what was removed here since the backup returns only after `sinew stream rm`"));
    }
    Ok(compared.conflicts + compared.missing == 0)
}

fn report(name: &str, copied: &Copied, compared: &Compared, output: Output) -> Result<()> {
    let mut json = json!(compared);
    json["event"] = "imported".into();
    json["name"] = name.into();
    json["copied"] = copied.messages.into();
    json["renumbered"] = copied.renumbered.into();

    let others = [
        (copied.renumbered, "with new numbers"),
        (compared.expired, "expired"),
        (compared.finished, "finished or removed here"),
        (compared.history, "earlier values left out"),
        (compared.conflicts, "in conflict"),
        (compared.missing, "missing here"),
    ];
    let others: String =
        others.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}")).collect();
    Ok(output.result(
        &json,
        format_args!("{name}: copied {} messages; {} compared equal{others}", copied.messages, compared.messages),
    )?)
}
