//! Copies the state and the log files from another replica, for one that is new, damaged or far behind.
//!
//! The source sends a [`Head`], the state, and its tables. After that the receiver asks for ranges of batches
//! that it lacks, and gets the last index covered and the records.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_store::{Directory, Import, State, Store, TableInfo, Vote};
use sinew_wire::PeerId;
use tokio::time::{Instant, sleep_until};

use crate::channel::Channel;
use crate::consensus::files;
use crate::consensus::message::{decode_records, encode_record};
use crate::error::{LogError, Result};
use crate::network::{LogId, Purpose};
use crate::shared::{Shared, blocking};

/// Leaves the source's disk and network to the publishers.
const BYTES_PER_SECOND: f64 = 50e6;
const STATE_PART: usize = 1 << 20;

/// The state's index, its size and its tables. Before the switch of the log's format it has only the first two.
#[derive(Serialize, Deserialize)]
struct Head(u64, usize, #[serde(default, skip_serializing_if = "Option::is_none")] Option<Vec<[u64; 6]>>);

pub(super) async fn serve(shared: &Shared, mut channel: Channel, id: LogId) -> Result<()> {
    let running = shared.running()?;
    check_receiver(shared, channel.peer, id)?;
    let export = Arc::new(running.read(Store::export).await?);
    let state = &export.state;
    let tables = state.tables.as_ref().map(|tables| tables.iter().map(|table| table.to_numbers()).collect());
    channel.send_json(&Head(state.index, state.data.len(), tables)).await?;
    for part in state.data.chunks(STATE_PART) {
        channel.send_bytes(state.data.slice_ref(part)).await?;
    }
    let mut due = Instant::now();
    for &table in state.tables() {
        let mut offset = 0;
        while offset < table.size() {
            sleep_until(due).await;
            check_receiver(shared, channel.peer, id)?;
            let (export, started) = (Arc::clone(&export), Instant::now());
            let part = running.read(move |_| export.table_part(table, offset)).await?;
            offset += part.len() as u64;
            due = started + Duration::from_secs_f64(part.len() as f64 / BYTES_PER_SECOND);
            channel.send_bytes(part).await?;
        }
    }
    while let Ok((first, last)) = channel.receive_json().await {
        sleep_until(due).await;
        check_receiver(shared, channel.peer, id)?;
        let (export, started) = (Arc::clone(&export), Instant::now());
        let (records, through) = running.read(move |_| export.records(first..=last)).await?;
        let mut reply = through.to_le_bytes().to_vec();
        records.iter().for_each(|record| encode_record(record, &mut reply));
        due = started + Duration::from_secs_f64(reply.len() as f64 / BYTES_PER_SECOND);
        channel.send_bytes(reply).await?;
    }
    Ok(())
}

/// A receiver may lose its place while it copies.
fn check_receiver(shared: &Shared, node: PeerId, id: LogId) -> Result<()> {
    if shared.log_id() != Some(id) || !shared.members().includes(node) {
        return Err(LogError::Refused("a node that is no replica asked for the log's files".to_owned()));
    }
    Ok(())
}

/// Replaces the directory's contents with the source's, whose state must include batch `at_least`.
pub(super) async fn fetch(
    shared: &Shared,
    directory: &Directory,
    source: PeerId,
    fresh: Vote,
    at_least: u64,
) -> Result<()> {
    shared.copied_before.store(shared.counters.copied_bytes.get(), Ordering::Relaxed);
    let mut channel = shared.open(source, Purpose::Copy(LogId::of(fresh))).await?;
    let Head(index, size, tables) = channel.receive_json().await?;
    if index < at_least {
        return Err(LogError::unavailable("the other replica's state is too old to copy"));
    }
    let mut data = Vec::new();
    while data.len() < size {
        data.extend_from_slice(&channel.receive_bytes().await?);
    }
    let tables = tables.map(|tables| tables.into_iter().map(TableInfo::from_numbers).collect());
    let (state, target) = (State { label: fresh.label, index, data: data.into(), tables }, directory.clone());
    let tables = state.tables().to_vec();
    let (mut import, vote) = blocking(move || files::begin_copy(&target, state, fresh)).await?;
    for table in tables {
        let mut offset = 0;
        while offset < table.size() {
            check_may_go_on(shared, directory)?;
            let part = channel.receive_bytes().await?;
            let len = part.len() as u64;
            shared.counters.copied_bytes.inc_by(len);
            import = blocking(move || Ok(import.add_table_part(table, offset, &part).map(|()| import)?)).await?;
            offset += len;
        }
    }
    while let Some(range) = import.missing() {
        check_may_go_on(shared, directory)?;
        import = fetch_part(shared, &mut channel, import, range.into_inner()).await?;
    }
    blocking(move || Ok(import.commit(vote)?)).await
}

fn check_may_go_on(shared: &Shared, directory: &Directory) -> Result<()> {
    // The files that the copy replaces stay until it is complete. So, like a rewrite, it may use half of the reserve.
    let space = directory.space()?;
    if shared.stop.is_cancelled() {
        Err(LogError::not_running())
    } else if space.free < space.reserve() / 2 {
        Err(LogError::DiskFull)
    } else {
        Ok(())
    }
}

async fn fetch_part(
    shared: &Shared,
    channel: &mut Channel,
    mut import: Import,
    (first, last): (u64, u64),
) -> Result<Import> {
    channel.send_json(&(first, last)).await?;
    let reply = channel.receive_bytes().await?;
    shared.counters.copied_bytes.inc_by(reply.len() as u64);
    let through = reply.first_chunk().copied().map(u64::from_le_bytes).ok_or_else(|| channel.malformed())?;
    let records = decode_records(reply.slice(8..)).ok_or_else(|| channel.malformed())?;
    if ![first].into_iter().chain(records.iter().map(|record| record.index)).chain([through, last]).is_sorted() {
        return Err(channel.malformed());
    }
    blocking(move || Ok(import.add(&records, through).map(|()| import)?)).await
}
