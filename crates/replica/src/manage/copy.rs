//! Copies the state and the log files from another replica, for one that is new, damaged or far behind.
//!
//! The source sends the state's index and size, and then the state. After that the receiver asks for ranges of batches
//! that it lacks, and gets the last index covered and the records.

use std::sync::Arc;
use std::time::Duration;

use sinew_store::{Directory, Import, State, Store, Vote};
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

pub(super) async fn serve(shared: &Shared, mut channel: Channel, id: LogId) -> Result<()> {
    let running = shared.running()?;
    if shared.log_id() != Some(id) || !shared.members().includes(channel.peer) {
        return Err(LogError::Refused("a node that is no replica asked for the log's files".to_owned()));
    }
    let export = Arc::new(running.read(Store::export).await?);
    let state = &export.state;
    channel.send_json(&(state.index, state.data.len())).await?;
    for part in state.data.chunks(STATE_PART) {
        channel.send_bytes(state.data.slice_ref(part)).await?;
    }
    let mut due = Instant::now();
    while let Ok((first, last)) = channel.receive_json().await {
        sleep_until(due).await;
        let (export, started) = (Arc::clone(&export), Instant::now());
        let (records, through) = running.read(move |_| export.records(first..=last)).await?;
        let mut reply = through.to_le_bytes().to_vec();
        records.iter().for_each(|record| encode_record(record, &mut reply));
        due = started + Duration::from_secs_f64(reply.len() as f64 / BYTES_PER_SECOND);
        channel.send_bytes(reply).await?;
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
    let mut channel = shared.open(source, Purpose::Copy(LogId::of(fresh))).await?;
    let (index, size): (u64, usize) = channel.receive_json().await?;
    if index < at_least {
        return Err(LogError::unavailable("the other replica's state is too old to copy"));
    }
    let mut data = Vec::new();
    while data.len() < size {
        data.extend_from_slice(&channel.receive_bytes().await?);
    }
    let (state, target) = (State { label: fresh.label, index, data: data.into() }, directory.clone());
    let (mut import, vote) = blocking(move || files::begin_copy(&target, state, fresh)).await?;
    while let Some(range) = import.missing() {
        if shared.stop.is_cancelled() {
            return Err(LogError::not_running());
        } else if directory.space()?.is_low() {
            return Err(LogError::unavailable("the disk is too full to copy the log"));
        }
        import = fetch_part(shared, &mut channel, import, range.into_inner()).await?;
    }
    blocking(move || Ok(import.commit(vote)?)).await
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
