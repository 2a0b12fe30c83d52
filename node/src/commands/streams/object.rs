//! `sinew object`: stores and fetches files.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sinew_client::Client;
use sinew_client::streams::{ObjectInfo, Objects};
use tokio::fs::File;

use super::session::{ensure_current, with_client};
use crate::cli::{Common, ObjectCommand, ObjectPath};
use crate::commands::signals::Signals;
use crate::commands::table::Listing;
use crate::exit::{Code, failure};
use crate::human;
use crate::output::Output;
use crate::output_file::OutputFile;

pub(crate) async fn run(command: ObjectCommand, common: Common, output: Output) -> Result<Code> {
    with_client(&common, "sinew object", async |client| match command {
        ObjectCommand::Put { object, file } => put(client, &object, file.as_deref(), output).await,
        ObjectCommand::Get { object, file, stale } => {
            let is_found = get(client, &object, file.as_deref(), output).await?;
            ensure_current(client, &stream_of(&object.store), stale).await?;
            is_found.then_some(()).ok_or_else(|| missing(&object))
        }
        ObjectCommand::Ls { store: Some(store), stale } => {
            list(client, &store, output).await?;
            ensure_current(client, &stream_of(&store), stale).await
        }
        ObjectCommand::Ls { store: None, .. } => list_stores(client, output).await,
        ObjectCommand::Rm { object } => {
            let ObjectPath { store, name } = &object;
            Objects::existing(client, store).delete(name).await?.then_some(()).ok_or_else(|| missing(&object))?;
            Ok(output.result(
                &json!({ "event": "removed", "store": store, "name": name }),
                format_args!("{store}/{name}: removed"),
            )?)
        }
    })
    .await
}

fn missing(ObjectPath { store, name }: &ObjectPath) -> anyhow::Error {
    failure(Code::NobodyThere, format!("there is no object {store}/{name}"))
}

fn stream_of(store: &str) -> String {
    format!("OBJ_{store}")
}

fn object_json(client: &Client, store: &str, info: &ObjectInfo) -> Value {
    let mut json = json!({ "store": store, "name": info.name, "size": info.size, "digest": info.digest });
    if client.stale_reads() > 0 {
        json["stale"] = true.into();
    }
    json
}

async fn put(
    client: &Client,
    ObjectPath { store, name }: &ObjectPath,
    file: Option<&Path>,
    output: Output,
) -> Result<()> {
    let info = match file.filter(|path| *path != Path::new("-")) {
        Some(path) => {
            let file = File::open(path).await.with_context(|| format!("cannot read {}", path.display()))?;
            client.objects(store).await?.put(name, file).await?
        }
        None => client.objects(store).await?.put(name, tokio::io::stdin()).await?,
    };
    Ok(output.result(
        &object_json(client, store, &info),
        format_args!("{store}/{name}: stored, {}", human::bytes(info.size as f64)),
    )?)
}

/// Also for a path such as `/dev/stdout`, where the command's result would become a part of the content.
fn is_stdout(path: &Path) -> bool {
    let files = rustix::fs::stat(path).ok().zip(rustix::fs::fstat(std::io::stdout()).ok());
    let is_same = files.is_some_and(|(named, own)| (named.st_dev, named.st_ino) == (own.st_dev, own.st_ino));
    is_same || path == Path::new("-")
}

/// Returns whether the object exists.
async fn get(client: &Client, object: &ObjectPath, file: Option<&Path>, output: Output) -> Result<bool> {
    let objects = Objects::existing(client, &object.store);
    let Some(path) = file.filter(|path| !is_stdout(path)) else {
        return Ok(objects.get(&object.name, tokio::io::stdout()).await?.is_some());
    };
    let cannot_write = || format!("cannot write {}", path.display());
    let download = async {
        let file = OutputFile::open(path, &object.name).await.with_context(cannot_write)?;
        let info = objects.get(&object.name, file.writer()?).await?;
        Ok((file, info))
    };

    // A signal must not leave the unfinished file behind.
    let (file, Some(info)) = Signals::listen()?.unless(download).await? else { return Ok(false) };
    file.finish().await.with_context(cannot_write)?;
    output.result(
        &object_json(client, &object.store, &info),
        format_args!("{}: {}", path.display(), human::bytes(info.size as f64)),
    )?;
    Ok(true)
}

async fn list(client: &Client, store: &str, output: Output) -> Result<()> {
    let (objects, listing) =
        (Objects::existing(client, store).list().await?, Listing { head: ["NAME", "SIZE"], nothing: "no objects" });
    Ok(listing.print(
        output,
        objects,
        |info| object_json(client, store, info),
        |info| [human::clean(&info.name), human::bytes(info.size as f64)],
    )?)
}

async fn list_stores(client: &Client, output: Output) -> Result<()> {
    let streams = client.current_streams(Some("$O.>")).await?.into_iter();
    let stores = streams.filter_map(|info| Some((info.config.name.strip_prefix("OBJ_")?.to_owned(), info.bytes)));
    let listing = Listing { head: ["STORE", "SIZE"], nothing: "no object stores" };
    Ok(listing.print(
        output,
        stores,
        |(store, bytes)| json!({ "store": store, "bytes": bytes }),
        |(store, bytes)| [store.clone(), human::bytes(*bytes as f64)],
    )?)
}
