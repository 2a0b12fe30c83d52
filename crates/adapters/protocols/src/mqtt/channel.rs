//! What the channels for MQTT sessions share. The first message names the purpose, and an empty message ends a list.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sinew_connection::{Channel, End};
use sinew_core::Budget;
use sinew_mqtt::saved::{Follower, Table};
use sinew_peers::Mesh;
use sinew_wire::{PeerId, codec};
use tokio::time::timeout;

use super::records::{PIECE_BYTES, clock};

pub(super) const NAME: &str = "mqtt";
/// The largest piece of changes: it may end with one message of any size, or with all subscriptions of a session.
pub(super) const MAX_PIECE_BYTES: usize = 256 << 20;
/// The longest wait for one message.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The items in one message of a list. With keys of the largest size they fit into [`codec::MAX_BYTES`].
const ITEMS: usize = 512;
/// The longest list.
const MAX_ITEMS: usize = 4 << 20;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

/// Variants are only ever added at the end.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Purpose {
    Backup { incarnation: u64 },
    Move,
    Compare,
}

pub(super) async fn open(mesh: &Mesh, peer: PeerId, purpose: Purpose) -> Result<Channel, Failure> {
    let mut channel = mesh.open_channel(peer, NAME).await?;
    send(&mut channel, codec::encode(&purpose).into()).await?;
    Ok(channel)
}

pub(super) async fn read_purpose(channel: &mut Channel) -> Result<Purpose, Failure> {
    Ok(codec::decode(&step(channel.receiver.recv(codec::MAX_BYTES)).await?)?)
}

pub(super) async fn send(channel: &mut Channel, message: Bytes) -> Result<(), Failure> {
    step(channel.sender.send(message)).await
}

pub(super) async fn send_list<T: Serialize + Sync>(channel: &mut Channel, list: &[T]) -> Result<(), Failure> {
    for items in list.chunks(ITEMS) {
        send(channel, codec::encode(&items).into()).await?;
    }
    send(channel, Bytes::new()).await
}

pub(super) async fn receive_list<T: DeserializeOwned>(channel: &mut Channel) -> Result<Vec<T>, Failure> {
    let mut list = Vec::new();
    while list.len() <= MAX_ITEMS {
        match step(channel.receiver.recv(codec::MAX_BYTES)).await? {
            items if items.is_empty() => return Ok(list),
            items => list.extend(codec::decode::<Vec<T>>(&items)?),
        }
    }
    Err(format!("a list has more than {MAX_ITEMS} items").into())
}

pub(super) async fn send_table(channel: &mut Channel, table: &Table) -> Result<(), Failure> {
    let mut follower = Follower::new(table);
    while !follower.is_current() {
        send(channel, follower.changes(table, PIECE_BYTES, clock()).freeze()).await?;
    }
    send(channel, Bytes::new()).await
}

pub(super) async fn receive_table(channel: &mut Channel, budget: &Arc<Budget>, max: usize) -> Result<Table, Failure> {
    let mut table = Table::default();
    while table.iter().len() <= max {
        match step(channel.receiver.recv(MAX_PIECE_BYTES)).await? {
            piece if piece.is_empty() => return Ok(table),
            piece => table.apply(&piece, budget, clock())?,
        }
    }
    Err(format!("more than {max} sessions at once").into())
}

async fn step<T>(io: impl Future<Output = Result<T, End>>) -> Result<T, Failure> {
    timeout(STEP_TIMEOUT, io).await?.map_err(|end| end.to_string().into())
}
