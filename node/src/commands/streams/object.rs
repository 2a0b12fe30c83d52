//! `sinew object`: stores and fetches files.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sinew_client::Client;
use sinew_client::streams::{ObjectInfo, Objects};
use tokio::fs::File;

use super::session::with_client;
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
        ObjectCommand::Get { object, file } => get(client, &object, file.as_deref(), output).await,
        ObjectCommand::Ls { store: Some(store) } => list(client, &store, output).await,
        ObjectCommand::Ls { store: None } => list_stores(client, output).await,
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

fn object_json(store: &str, info: &ObjectInfo) -> Value {
    json!({ "store": store, "name": info.name, "size": info.size, "digest": info.digest })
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
        &object_json(store, &info),
        format_args!("{store}/{name}: stored, {}", human::bytes(info.size as f64)),
    )?)
}

/// Also for a path such as `/dev/stdout`, where the command's result would become a part of the content.
fn is_stdout(path: &Path) -> bool {
    let files = rustix::fs::stat(path).ok().zip(rustix::fs::fstat(std::io::stdout()).ok());
    let is_same = files.is_some_and(|(named, own)| (named.st_dev, named.st_ino) == (own.st_dev, own.st_ino));
    is_same || path == Path::new("-")
}

async fn get(client: &Client, object: &ObjectPath, file: Option<&Path>, output: Output) -> Result<()> {
    let objects = Objects::existing(client, &object.store);
    let Some(path) = file.filter(|path| !is_stdout(path)) else {
        return objects.get(&object.name, tokio::io::stdout()).await?.map(drop).ok_or_else(|| missing(object));
    };
    let cannot_write = || format!("cannot write {}", path.display());
    let download = async {
        let file = OutputFile::open(path, &object.name).await.with_context(cannot_write)?;
        let info = objects.get(&object.name, file.writer()?).await?.ok_or_else(|| missing(object))?;
        Ok((file, info))
    };

    // A signal must not leave the unfinished file behind.
    let (file, info) = Signals::listen()?.unless(download).await?;
    file.finish().await.with_context(cannot_write)?;
    Ok(output.result(
        &object_json(&object.store, &info),
        format_args!("{}: {}", path.display(), human::bytes(info.size as f64)),
    )?)
}

async fn list(client: &Client, store: &str, output: Output) -> Result<()> {
    let (objects, listing) =
        (Objects::existing(client, store).list().await?, Listing { head: ["NAME", "SIZE"], nothing: "no objects" });
    Ok(listing.print(
        output,
        objects,
        |info| object_json(store, info),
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
