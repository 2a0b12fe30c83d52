//! Reads a backup from a replica, on this node or another.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use sinew_store::{Record, Store};
use tokio::sync::mpsc;
use tracing::{debug, info};

use super::access::ListVersion;
use super::head::{BackupHead, StateHead};
use crate::channel::{Channel, json};
use crate::consensus::message::encode_record;
use crate::error::{LogError, Result};
use crate::manage::locate;
use crate::network::Purpose;
use crate::shared::Shared;

pub(super) const PART_BYTES: usize = 512 << 10;

/// Each takes a few megabytes of memory. Further ones are declined.
const MAX_BACKUPS: usize = 4;

/// A backup keeps deleted files on the disk, so it ends if its client takes no part for this long.
const MAX_PAUSE: Duration = Duration::from_secs(120);

type Sink = mpsc::Sender<Result<Bytes>>;

/// The parts of one backup. Dropping it ends the backup.
#[derive(Debug)]
pub(crate) enum Parts {
    Local(mpsc::Receiver<Result<Bytes>>),
    Remote(Channel),
}

impl Parts {
    pub(crate) async fn open(shared: &Arc<Shared>) -> Result<Self> {
        match locate::any_replica(shared).await? {
            node if node == shared.config.node => Ok(Self::local(shared)),
            node => Ok(Self::Remote(shared.open(node, Purpose::Backup).await?)),
        }
    }

    fn local(shared: &Arc<Shared>) -> Self {
        let (sink, parts) = mpsc::channel(1);
        let shared = Arc::clone(shared);
        let stop = shared.stop.clone();
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            if let Err(error) = read(&shared, &sink).await {
                debug!(%error, "a backup has ended early");
                let _client_gone = sink.send(Err(error)).await;
            }
        }));
        Self::Local(parts)
    }

    /// Not cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Bytes> {
        match self {
            Self::Local(parts) => parts.recv().await.ok_or_else(LogError::not_running)?,
            Self::Remote(channel) => {
                channel.send_json(&()).await?;
                channel.receive_json::<Result<()>>().await??;
                channel.receive_bytes().await
            }
        }
    }
}

/// Answers [`Parts::Remote`]. The other node has checked its client's permissions.
pub(crate) async fn serve(shared: &Arc<Shared>, mut channel: Channel) -> Result<()> {
    let mut parts = Parts::local(shared);
    loop {
        channel.receive_bytes().await?;
        let part = parts.next().await;
        channel.send_json(&part.clone().map(drop)).await?;
        channel.send_bytes(part?).await?;
    }
}

/// The number of backups that are being read from this replica.
pub(crate) fn running(shared: &Shared) -> usize {
    Arc::strong_count(&shared.backups) - 1
}

async fn read(shared: &Shared, sink: &Sink) -> Result<()> {
    let _counted = Arc::clone(&shared.backups);
    if running(shared) > MAX_BACKUPS {
        info!("declined a backup, because {MAX_BACKUPS} are running");
        return Err(LogError::Unavailable(format!("{MAX_BACKUPS} backups are running already")));
    }

    shared.read_index().await?;
    let confirmed = shared.readable_index.load(Ordering::SeqCst);
    let term = shared.view.borrow().term;
    let vote = shared.local.borrow().vote.ok_or_else(LogError::not_running)?;

    let replica = shared.running()?;
    let export = Arc::new(replica.read(Store::export).await?);
    let state = &export.state;
    let later = state.index + 1..=confirmed;
    let mut tail = replica.read(move |store| store.tail(later)).await?;

    let table_bytes: u64 = state.tables().iter().map(|table| table.size()).sum();
    let head = BackupHead {
        node: shared.config.name.clone(),
        last: confirmed.max(state.index),
        bytes: replica.store.bytes() + table_bytes + state.data.len() as u64,
        access: ListVersion::of(&shared.config.access.load()),
        realm: vote.label.realm,
        log: vote.label.log,
        generation: vote.generation,
        term,
    };
    send(sink, &json(&head)).await?;

    let tables = state.tables.as_ref().map(|tables| tables.iter().map(|table| table.to_numbers()).collect());
    let state_head: StateHead = (state.index, tables);
    send(sink, &json(&state_head)).await?;
    send(sink, &state.data).await?;

    for &table in state.tables() {
        let mut offset = 0;
        while offset < table.size() {
            let export = Arc::clone(&export);
            let piece = replica.read(move |_| export.table_part(table, offset)).await?;
            offset += piece.len() as u64;
            send(sink, &piece).await?;
        }
    }

    let mut next = 1;
    while next <= state.index {
        let export = Arc::clone(&export);
        let (records, through) = replica.read(move |_| export.records(next..=export.state.index)).await?;
        send_records(sink, &records, through).await?;
        next = through + 1;
    }

    while let (Some(records), rest) = replica.read(move |_| Ok((tail.next().transpose()?, tail))).await? {
        send_records(sink, &records, records.last().map_or(0, |record| record.index)).await?;
        tail = rest;
    }
    Ok(())
}

async fn send_records(sink: &Sink, records: &[Record], through: u64) -> Result<()> {
    let mut message = through.to_le_bytes().to_vec();
    records.iter().for_each(|record| encode_record(record, &mut message));
    send(sink, &message).await
}

async fn send(sink: &Sink, mut message: &[u8]) -> Result<()> {
    loop {
        let (first, rest) = message.split_at(message.len().min(PART_BYTES));
        let part = Bytes::from([&[u8::from(!rest.is_empty())][..], first].concat());
        if sink.send_timeout(Ok(part), MAX_PAUSE).await.is_err() {
            return Err(LogError::Refused(format!("the client has left, or has paused for {MAX_PAUSE:?}")));
        }

        if rest.is_empty() {
            return Ok(());
        }
        message = rest;
    }
}
