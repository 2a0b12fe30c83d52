//! Adds the retained values to a backup. The functions that copy return what they have left out, if anything.

use std::path::Path;

use anyhow::Result;
use bytes::BytesMut;
use sinew_client::Client;
use sinew_node::RetainedBackup;
use sinew_replica::ValuesPart;

/// Fetches the values to which the client's login may subscribe.
pub(super) async fn fetch(client: &Client, files: &Path) -> Result<Option<String>> {
    let mut number = ValuesPart::FIRST;
    let mut part = client.backup_part(number).await?;

    let mut file = RetainedBackup::create(files)?;
    let mut records = BytesMut::new();
    let denied = loop {
        match ValuesPart::decode(part)? {
            ValuesPart::Cut(bytes) => records.extend_from_slice(&bytes),
            ValuesPart::Whole(bytes) => {
                records.extend_from_slice(&bytes);
                file.append(records.split().freeze())?;
            }
            ValuesPart::End { denied } => break denied,
        }

        number += 1;
        part = client.backup_part(number).await?;
    };
    file.finish()?;

    let plural = if denied == 1 { "" } else { "s" };
    Ok((denied > 0).then(|| format!("{denied} retained value{plural} to which this login may not subscribe")))
}

/// Whether the node has any value, even one that the login may not read.
pub(super) async fn has_any(client: &Client) -> Result<bool> {
    for number in ValuesPart::FIRST.. {
        match ValuesPart::decode(client.backup_part(number).await?)? {
            ValuesPart::Cut(bytes) | ValuesPart::Whole(bytes) if bytes.is_empty() => {}
            ValuesPart::Cut(_) | ValuesPart::Whole(_) => return Ok(true),
            ValuesPart::End { denied } => return Ok(denied > 0),
        }
    }
    Ok(false)
}

/// Takes all values of the node in a data directory. A running node is asked, because its file lags by up to 30 s.
pub(super) async fn copy(data_dir: &Path, node: Option<Client>, files: &Path) -> Result<Option<String>> {
    if let Some(client) = node {
        let fetched = fetch(&client, files).await;
        let _the_values_count = client.close().await;
        if matches!(fetched, Ok(None)) {
            return Ok(None);
        }
    }

    let mut file = RetainedBackup::create(files)?;
    let has_lost_some = file.append_saved(data_dir)?;
    file.finish()?;
    Ok(has_lost_some.then(|| "the retained values in a damaged part of the node's file".to_owned()))
}
