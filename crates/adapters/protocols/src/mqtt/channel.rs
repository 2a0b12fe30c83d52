//! What the channels for MQTT sessions share. The first message names the purpose, and an empty message ends a list.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_core::Budget;
use sinew_mqtt::saved::{Follower, Table};
use sinew_peers::{AskError, Exchange, Mesh, Subject};
use sinew_wire::{PeerId, codec};

use super::records::{PIECE_BYTES, clock};

pub(super) const SUBJECT: Subject = Subject { channel: "mqtt", step: Duration::from_secs(10), max_answering: 1_024 };
/// The largest piece of changes: it may end with one message of any size, or with all subscriptions of a session.
pub(super) const MAX_PIECE_BYTES: usize = 256 << 20;
/// The items in one message of a list. With keys of the largest size they fit into [`codec::MAX_BYTES`].
const ITEMS: usize = 512;
/// The longest list.
const MAX_ITEMS: usize = 4 << 20;

/// Variants are only ever added at the end.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Purpose {
    Backup {
        incarnation: u64,
    },
    Move,
    /// Not used any more.
    Unused,
    Compare,
}

pub(super) async fn open(mesh: &Mesh, peer: PeerId, purpose: Purpose) -> Result<Exchange, AskError> {
    let mut channel = mesh.exchange(peer, SUBJECT).await?;
    channel.send(codec::encode(&purpose).into()).await?;
    Ok(channel)
}

pub(super) async fn read_purpose(channel: &mut Exchange) -> Result<Purpose, AskError> {
    codec::decode(&channel.receive(codec::MAX_BYTES).await?).map_err(AskError::unusable)
}

pub(super) async fn send_list<T: Serialize + Sync>(channel: &mut Exchange, list: &[T]) -> Result<(), AskError> {
    for items in list.chunks(ITEMS) {
        channel.send(codec::encode(&items).into()).await?;
    }
    channel.send(Bytes::new()).await
}

pub(super) async fn receive_list<T: DeserializeOwned>(channel: &mut Exchange) -> Result<Vec<T>, AskError> {
    let mut list = Vec::new();
    while list.len() <= MAX_ITEMS {
        match channel.receive(codec::MAX_BYTES).await? {
            items if items.is_empty() => return Ok(list),
            items => list.extend(codec::decode::<Vec<T>>(&items).map_err(AskError::unusable)?),
        }
    }
    Err(AskError::unusable(format!("a list has more than {MAX_ITEMS} items")))
}

pub(super) async fn send_table(channel: &mut Exchange, table: &Table) -> Result<(), AskError> {
    let mut follower = Follower::new(table);
    while !follower.is_current() {
        channel.send(follower.changes(table, PIECE_BYTES, clock()).freeze()).await?;
    }
    channel.send(Bytes::new()).await
}

pub(super) async fn receive_table(channel: &mut Exchange, budget: &Arc<Budget>, max: usize) -> Result<Table, AskError> {
    let mut table = Table::default();
    while table.iter().len() <= max {
        match channel.receive(MAX_PIECE_BYTES).await? {
            piece if piece.is_empty() => return Ok(table),
            piece => table.apply(&piece, budget, clock()).map_err(AskError::unusable)?,
        }
    }
    Err(AskError::unusable(format!("more than {max} sessions at once")))
}
