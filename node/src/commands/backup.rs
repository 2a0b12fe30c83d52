//! `sinew store backup`: copies the files of a replica on this host, or fetches the log from a node.

mod retained;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use sinew_client::streams::{Rejection, StreamError};
use sinew_client::{Address, Client, Reconnect};
use sinew_node::{BACKUP_SOCKET_NAME, SOCKET_NAME};
use sinew_replica::serve::prune_backup;
use sinew_replica::{BackupHead, ListVersion, receive_backup, store_directory};
use sinew_store::{Backup, Directory, Disk, FileSystem, ReadOnly};
use tempfile::TempDir;
use tokio::sync::{mpsc, oneshot};

use super::config::{configured_realm, node_data_dir};
use super::connect::{close_on_error, connect, few_retries};
use super::signals::Signals;
use super::target::Target;
use crate::cli::{Common, HostFlags};
use crate::exit::{self, Code, usage};
use crate::human;
use crate::output::Output;

const CLIENT_NAME: &str = "sinew store backup";

/// What no backup has.
const NEVER_INCLUDED: [&str; 3] = ["MQTT sessions", "the access list", "the identities of the nodes"];

/// Between two lines of progress, where there is no terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

struct Made {
    /// `None` in a realm without a store.
    backup: Option<Backup>,
    source: String,
    /// Why it may lack acknowledged messages.
    doubt: Option<String>,
    access: Option<ListVersion>,
    /// The retained values that it lacks.
    missing_values: Option<String>,
}

pub(super) async fn run(dir: &Path, host: &HostFlags, common: &Common, output: Output) -> Result<Code> {
    if store_directory(dir).exists() {
        return Err(usage(format_args!("{} already holds a backup or a replica; use a new directory", dir.display())));
    }
    crate::runtime::raise_file_limit();

    let made = if is_remote(host, common) {
        let client = connect(common, CLIENT_NAME, few_retries()).await?;
        let made = close_on_error(std::slice::from_ref(&client), fetch(&client, dir, output)).await;
        let made = made.context("no backup was made")?;
        let _the_backup_counts = client.close().await;
        made
    } else {
        copy(host, dir, common, output).await?
    };
    report(dir, &made, output)
}

fn is_remote(host: &HostFlags, common: &Common) -> bool {
    if host.data_dir.is_some() || host.config.is_some() || std::env::var_os("SINEW_DATA_DIR").is_some() {
        return false;
    }

    let has_replica = || node_data_dir(host).is_ok_and(|dir| holds_replica(&store_directory(&dir)).unwrap_or(false));
    !common.named_servers().is_empty() || (Target::is_named_by_identity(common) && !has_replica())
}

/// The directory alone says nothing, since restoring a backup without a store leaves it behind.
fn holds_replica(files: &Path) -> std::io::Result<bool> {
    let directory = Directory::new(Arc::new(ReadOnly(FileSystem(files.to_owned()))), 0);
    Ok(files.try_exists()? && !matches!(sinew_store::inspect(&directory), Ok(None)))
}

async fn copy(host: &HostFlags, dir: &Path, common: &Common, output: Output) -> Result<Made> {
    let data_dir = &node_data_dir(host)?;
    let from = store_directory(data_dir);
    if !holds_replica(&from).with_context(|| format!("cannot read {}", from.display()))? {
        if let Some(made) = copy_only_values(data_dir, dir, host, common, output).await? {
            return Ok(made);
        }

        let advice = "give the --data-dir of a node that has one (with `up --nodes`, its node-N), or only a --server. \
                      In a realm without a store, the node must be running and have retained values";
        return Err(usage(format_args!("{} holds no replica; {advice}", data_dir.display())));
    } else if std::path::absolute(dir)?.starts_with(std::path::absolute(&from)?) {
        return Err(usage(format_args!("{} is inside the replica; use another directory", dir.display())));
    }

    let head = ask_leader(data_dir, host, common).await;
    let backup =
        copy_files(&from, dir).with_context(|| format!("cannot back up {} to {}", from.display(), dir.display()))?;

    // The list in the directory may be behind the leader's, or the other way round.
    let of_leader = head.as_ref().ok().filter(|head| head.is_log_of(&backup)).and_then(|head| head.access.clone());
    let access = own_list(data_dir, output).into_iter().chain(of_leader).max_by_key(ListVersion::version);
    record(access.as_ref(), &store_directory(dir))?;

    // A named server may belong to another realm.
    let is_ours = common.named_servers().is_empty() || head.as_ref().is_ok_and(|head| head.is_log_of(&backup));
    let node = if is_ours { connect_once(data_dir, host, common).await.ok() } else { None };
    let missing_values = retained::copy(data_dir, node, &store_directory(dir)).await;
    let missing_values = missing_values.context("cannot back up the retained values")?;

    let doubt = match head {
        Ok(head) if head.is_covered_by(&backup) => None,
        Ok(head) if head.is_log_of(&backup) => Some(format!(
            "this replica is behind its leader, which had batch {}; back up with --server in place of --data-dir",
            head.last
        )),
        Ok(head) => Some(format!("{} has another log, or has recovered it since", head.node)),
        Err(error) => Some(format!("no leader has confirmed it: {}", exit::words(&error))),
    };
    Ok(Made { backup: Some(backup), source: data_dir.display().to_string(), doubt, access, missing_values })
}

fn copy_files(from: &Path, dir: &Path) -> Result<Backup> {
    let (staging, _) = stage(dir)?;
    let files = staging.path().join("copy");
    let backup = prune_backup(&files, sinew_store::backup(from, &files)?)?;
    put_in_place(staging, &files, dir)?;
    Ok(backup)
}

fn own_list(data_dir: &Path, output: Output) -> Option<ListVersion> {
    sinew_node::access::list_version(data_dir).unwrap_or_else(|error| {
        output.say_always(format_args!("warning: the backup may lack the version of the access list: {error}"));
        None
    })
}

/// `None` unless the node says that its realm has no store. Otherwise the backup would lack the streams of other nodes.
async fn copy_only_values(
    data_dir: &Path,
    dir: &Path,
    host: &HostFlags,
    common: &Common,
    output: Output,
) -> Result<Option<Made>> {
    let Ok(client) = connect_once(data_dir, host, common).await else { return Ok(None) };
    let made = match client.backup_part(0).await {
        Err(StreamError::Rejected(Rejection::NoLog)) => {
            only_values(&client, dir, data_dir.display().to_string(), own_list(data_dir, output)).await
        }
        _ => Ok(None),
    };
    let _the_backup_counts = client.close().await;
    made
}

/// Backs up a realm without a store. `None` if it has no retained values either.
async fn only_values(client: &Client, dir: &Path, source: String, access: Option<ListVersion>) -> Result<Option<Made>> {
    if !retained::has_any(client).await? {
        return Ok(None);
    }

    let (staging, files) = stage(dir)?;
    let missing_values = retained::fetch(client, &files).await.context("cannot back up the retained values")?;
    record(access.as_ref(), &files)?;
    put_in_place(staging, &files, dir)?;
    Ok(Some(Made { backup: None, source, doubt: None, access, missing_values }))
}

/// Makes a directory for the files, which get their place only when they are complete.
fn stage(dir: &Path) -> Result<(TempDir, PathBuf)> {
    let parent = FileSystem(store_directory(dir).with_file_name(""));
    parent.create().with_context(|| format!("cannot create {}", parent.0.display()))?;
    let staging = tempfile::Builder::new().prefix("incomplete-").tempdir_in(&parent.0)?;
    let files = staging.path().join("files");
    FileSystem(files.clone()).create()?;
    Ok((staging, files))
}

fn put_in_place(staging: TempDir, files: &Path, dir: &Path) -> Result<()> {
    let to = store_directory(dir);
    std::fs::rename(files, &to).with_context(|| format!("cannot create {}", to.display()))?;
    drop(staging);
    Ok(FileSystem(to.with_file_name("")).sync()?)
}

fn record(access: Option<&ListVersion>, files: &Path) -> Result<()> {
    let written = access.map_or(Ok(()), |access| access.write(files));
    written.with_context(|| format!("cannot record the version of the access list in {}", files.display()))
}

/// Connects to the named server, or else to the directory's node.
async fn connect_once(data_dir: &Path, host: &HostFlags, common: &Common) -> Result<Client> {
    let data_dir = &std::path::absolute(data_dir)?;
    // A node that was killed leaves its socket behind, and may since have started with the other one.
    let mut sockets =
        [SOCKET_NAME, BACKUP_SOCKET_NAME].map(|name| data_dir.join(name)).into_iter().filter(|path| path.exists());
    let builder = if !common.named_servers().is_empty() {
        Target::of(common)?.builder(common, CLIENT_NAME)
    } else if let Some(socket) = sockets.next() {
        let joined = sinew_node::access::joined(data_dir).ok().flatten().map(|realm| realm.name().to_owned());
        let realm = joined.or_else(|| common.realm.clone()).or_else(|| configured_realm(host));
        let builder = Target::at(Address::Unix(socket), realm).builder(common, CLIENT_NAME);
        sockets.fold(builder, |builder, other| builder.server(Address::Unix(other).to_string()))
    } else {
        bail!("no node listens on {}; if one is running, add its --server", data_dir.join(SOCKET_NAME).display());
    };

    Ok(builder.reconnect(Reconnect::never()).connect().await?)
}

async fn ask_leader(data_dir: &Path, host: &HostFlags, common: &Common) -> Result<BackupHead> {
    let client = connect_once(data_dir, host, common).await?;
    let head = client.backup_part(0).await;
    let _the_reply_counts = client.close().await;
    Ok(BackupHead::decode(&head?)?)
}

async fn fetch(client: &Client, dir: &Path, output: Output) -> Result<Made> {
    let head = match client.backup_part(0).await {
        Err(error @ StreamError::Rejected(Rejection::NoLog)) => {
            return Ok(only_values(client, dir, "the node".to_owned(), None).await?.ok_or(error)?);
        }
        head => BackupHead::decode(&head?)?,
    };
    let mut signals = Signals::listen()?;
    let (staging, files) = stage(dir)?;

    let (ask, asked) = mpsc::channel(1);
    let writing = tokio::task::spawn_blocking({
        let head = head.clone();
        let files = files.clone();
        let parts = std::iter::from_fn(move || {
            let (reply, part) = oneshot::channel();
            ask.blocking_send(reply).ok()?;
            part.blocking_recv().ok()
        });
        move || prune_backup(&files, receive_backup(&head, &files, parts)?)
    });
    let fetched = tokio::select! {
        fetched = fetch_parts(client, asked, head.bytes, output) => fetched,
        () = signals.next() => Err(anyhow::anyhow!("interrupted")),
    };
    let written = writing.await?;
    fetched?;
    let backup = written?;
    record(head.access.as_ref(), &files)?;

    let missing_values = tokio::select! {
        missing = retained::fetch(client, &files) => missing.context("cannot back up the retained values")?,
        () = signals.next() => bail!("interrupted"),
    };

    put_in_place(staging, &files, dir)?;
    Ok(Made {
        backup: Some(backup),
        source: human::clean(&head.node),
        doubt: None,
        access: head.access,
        missing_values,
    })
}

async fn fetch_parts(
    client: &Client,
    mut asked: mpsc::Receiver<oneshot::Sender<bytes::Bytes>>,
    size: u64,
    output: Output,
) -> Result<()> {
    let bar = if output.shows_progress() { ProgressBar::new(size) } else { ProgressBar::hidden() };
    bar.set_style(ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes} {eta}")?);
    let mut reported = Instant::now();

    for number in 1.. {
        let Some(reply) = asked.recv().await else { break };
        let part = client.backup_part(number).await.context("the transfer has stopped")?;
        bar.inc(part.len() as u64);
        let _writer_waits = reply.send(part);

        if bar.is_hidden() && reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            output.say(format_args!("{} of about {}", human::bytes(bar.position() as f64), human::bytes(size as f64)));
        }
    }
    bar.finish_and_clear();
    Ok(())
}

fn report(dir: &Path, made: &Made, output: Output) -> Result<Code> {
    let Made { backup, source, doubt, access, missing_values } = made;
    let left_out: Vec<_> = NEVER_INCLUDED.into_iter().chain(missing_values.as_deref()).collect();
    let (last, bytes, linked, damage) = match backup {
        Some(backup) => (backup.last, backup.bytes, backup.linked, &backup.damage[..]),
        None => (0, 0, 0, &[][..]),
    };
    let result = json!({
        "dir": dir.to_string_lossy(), "last_batch": last, "bytes": bytes, "linked": linked, "has_store": backup.is_some(),
        "damage": damage, "stale": doubt.is_some(), "left_out": left_out,
        "access_version": access.as_ref().map(|access| access.version().list),
    });
    let content = match backup {
        Some(_) => format!("{} up to batch {last}", human::bytes(bytes as f64)),
        None => "the retained values of a realm without a store".to_owned(),
    };
    output.result(&result, format_args!("{}: {content}, from {source}", dir.display()))?;

    output.say(format_args!("left out: {}", NEVER_INCLUDED.join(", ")));
    if let Some(values) = missing_values {
        output.say_always(format_args!("incomplete: the backup leaves out {values}"));
    }
    if let Some(doubt) = doubt {
        output.say_always(format_args!("stale: the backup may be out of date, because {doubt}"));
    }
    if linked > 0 {
        output.say("the backup shares files with the replica through hard links; copy it to another disk");
    }
    if damage.is_empty() {
        return Ok(if doubt.is_some() || missing_values.is_some() { Code::TimedOut } else { Code::Ok });
    }

    damage.iter().for_each(|damage| output.error(damage));
    output.error(
        "the backup has this damage too, and would lose messages; keep the older ones, and back up another replica",
    );
    Ok(Code::Failure)
}
