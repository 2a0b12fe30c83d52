//! Copies the entries into an ordinary stream of the operator's realm. An entry's sequence number there is its index.
//!
//! A write of an earlier process may still be on its way, and must not store an entry twice. A message id prevents that,
//! but the node stores such messages one by one, which costs more than deciding them. So many entries at once go without
//! ids, as a *run*, and the file `copying` makes the next process wait for a run that may still arrive.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use sinew_client::streams::{ReadEvent, Rejection, Start, StreamConfig, StreamError};
use sinew_client::{Client, Publisher};
use sinew_ledger::{Batch, Entry, Tip};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::directory::{Directory, Shelf};
use crate::links::RETRY;
use crate::records::sync_parent;

pub(crate) const RECENT_BATCHES: usize = 32;
/// Fewer entries than this are sent with ids.
const RUN: usize = 64;
/// After a run, entries gather for this long. Each run costs a sync here and one at the node.
const GATHER: Duration = Duration::from_millis(100);
/// How late a write may arrive. A stream remembers ids for as long.
const STRAY: Duration = Duration::from_secs(120);
/// Without new entries, a removed or changed stream is noticed after this time.
const IDLE_CHECK: Duration = Duration::from_secs(5);
const READ_PATIENCE: Duration = Duration::from_secs(10);
/// The header that names who accepted the entry.
const OPERATOR: &str = "operator";

pub(crate) fn stream_of(ledger: &str) -> String {
    format!("ledger-{ledger}")
}

pub(crate) fn entries_of(ledger: &str) -> String {
    format!("ledger.{ledger}.entries")
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) entries: u64,
    pub(crate) problem: Option<String>,
}

/// The file `copying`: the last index of the run whose outcome is open, or 0.
struct OpenRun(File);

impl OpenRun {
    const HEADING: &str = "sinew-ledger copying 1 ";

    /// Also returns the index. What cannot be understood counts as a run that never ends.
    fn open(directory: &Directory) -> Result<(Self, u64)> {
        let (path, mut bytes) = (directory.path.join("copying"), Vec::new());
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.and_then(|mut file| file.read_to_end(&mut bytes).map(|_| file));
        let file = file.with_context(|| format!("cannot use {}", path.display()))?;
        if bytes.is_empty() {
            return sync_parent(&path).map(|()| (Self(file), 0));
        }
        let last =
            String::from_utf8_lossy(&bytes).strip_prefix(Self::HEADING).and_then(|last| last.trim().parse().ok());
        Ok((Self(file), last.unwrap_or(u64::MAX)))
    }

    fn set(&self, last: u64) -> Result<()> {
        let line = format!("{}{last:020}\n", Self::HEADING);
        self.0.write_all_at(line.as_bytes(), 0).context("cannot write the file `copying`")
    }

    async fn begin(&self, last: u64) -> Result<()> {
        self.set(last)?;
        let file = self.0.try_clone()?;
        spawn_blocking(move || file.sync_data()).await?.context("cannot sync the file `copying`")
    }
}

pub(crate) struct Mirror {
    pub(crate) home: Client,
    pub(crate) directory: Directory,
    /// The end of what is stored in the directory.
    pub(crate) tip: watch::Receiver<Tip>,
    /// Stored batches that need not be read and hashed again. What does not fit is read from the directory.
    pub(crate) recent: mpsc::Receiver<Arc<Batch>>,
    pub(crate) copied: watch::Sender<Copied>,
    /// No write whose outcome is unknown was sent after this time, or has a higher index than this.
    pub(crate) in_doubt_since: Instant,
    pub(crate) in_doubt_through: u64,
}

impl Mirror {
    pub(crate) async fn run(mut self) {
        while let Err(problem) = self.copy().await {
            self.copied.send_modify(|copied| copied.problem = Some(format!("{problem:#}")));
            sleep(RETRY).await;
        }
    }

    /// The last index in the stream, which is created if it is missing.
    async fn find_end(&self, shelf: &mut Shelf) -> Result<u64> {
        let ledger = self.directory.roster.name();
        let (name, topic) = (stream_of(ledger), entries_of(ledger));
        let info = match self.home.stream(&name).info().await {
            Err(StreamError::Rejected(Rejection::NoLog | Rejection::NoSuchStream(_))) => {
                self.home.create_stream(StreamConfig::new(&name, [topic])).await?;
                return Ok(0);
            }
            info => info?,
        };
        let (last, tip) = (info.last_seq, self.tip.borrow().clone());
        ensure!(
            last <= tip.entries,
            "{name} has {last} messages, but this operator has only {} entries: unless it is catching up, remove the stream",
            tip.entries
        );
        if info.messages > 0 {
            let mut reader = self.home.stream(&name).read(Start::Seq(last)).await?;
            if let ReadEvent::Message(found) = timeout(READ_PATIENCE, reader.next()).await?? {
                let decided = shelf.holding(last, &tip)?;
                let is_ours = found.headers().get(OPERATOR).is_some()
                    && decided
                        .batch
                        .entries()
                        .any(|(index, _, entry)| index == last && entry.payload == found.payload());
                ensure!(
                    is_ours,
                    "message {last} of {name} is not entry {last}: remove the stream, and it is filled again"
                );
            }
        }
        Ok(last)
    }

    /// Returns `Ok` when the operator has ended.
    async fn copy(&mut self) -> Result<()> {
        let (mut shelf, (open_run, last)) = (self.directory.shelf()?, OpenRun::open(&self.directory)?);
        let is_too_late = self.in_doubt_since.elapsed() >= STRAY;
        let mut sent = self.find_end(&mut shelf).await?;
        ensure!(
            sent >= last || is_too_late,
            "entries that were sent before a crash may still arrive, so copying waits for up to {} s",
            STRAY.as_secs()
        );
        open_run.set(0)?;
        let publisher = self.home.publisher(entries_of(self.directory.roster.name()))?;
        loop {
            self.copied.send_replace(Copied { entries: sent, problem: None });
            let tip = self.tip.borrow_and_update().clone();
            if sent >= tip.entries {
                match timeout(IDLE_CHECK, self.tip.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_ended)) => return Ok(()),
                    Err(_idle) => sent = self.find_end(&mut shelf).await?,
                }
                continue;
            }
            let batches = self.batches_after(sent, &tip, &mut shelf)?;
            let entries = batches.iter().flat_map(|batch| batch.entries());
            let entries: Vec<_> = entries.filter(|(index, ..)| *index > sent).collect();
            // A write with an id that is still on its way is kept out only by the same id.
            let is_run = entries.len() >= RUN && sent >= self.in_doubt_through;
            sent += entries.len() as u64;
            if is_run {
                open_run.begin(sent).await?;
            }
            let written = self.write(&publisher, &entries, is_run).await;
            if written.as_ref().is_err_and(|error| matches!(error.downcast_ref(), Some(StreamError::Unknown(_)))) {
                (self.in_doubt_since, self.in_doubt_through) = (Instant::now(), self.in_doubt_through.max(sent));
            } else if is_run {
                open_run.set(0)?;
            }
            written?;
            if is_run && sent >= tip.entries {
                sleep(GATHER).await;
            }
        }
    }

    /// Batches without a gap, of which the first has the entry after `sent`.
    fn batches_after(&mut self, sent: u64, tip: &Tip, shelf: &mut Shelf) -> Result<Vec<Arc<Batch>>> {
        let (mut batches, mut next) = (Vec::new(), sent + 1);
        for _ in 0..self.recent.len() {
            if let Some(batch) = self.recent.try_recv().ok().filter(|batch| batch.header.first == next) {
                next += u64::from(batch.header.count);
                batches.push(batch);
            }
        }
        if next > sent + 1 {
            return Ok(batches);
        }
        let height = shelf.height_of(next, tip)?;
        Ok(shelf.page(height, tip.height)?.into_iter().map(|decided| decided.batch).collect())
    }

    /// Returns only when the client has stopped sending all of the entries. Unless the error is
    /// [`StreamError::Unknown`], none of them can arrive later.
    async fn write(&self, publisher: &Publisher, entries: &[(u64, u8, &Entry)], is_run: bool) -> Result<()> {
        let (mut receipts, mut result) = (Vec::with_capacity(entries.len()), Ok(()));
        for &(index, origin, entry) in entries {
            let message = publisher.message().header(OPERATOR, self.directory.roster.name_of(origin));
            let message = if is_run { message } else { message.id(index.to_string()) };
            match message.payload(&entry.payload).send_durable().await {
                Ok(receipt) => receipts.push((index, receipt)),
                Err(error) => {
                    result = Err(error.into());
                    break;
                }
            }
        }
        for (index, receipt) in receipts {
            let mut stored = receipt.await;
            if let Err(error @ StreamError::Unknown(outcome)) = &stored {
                self.copied.send_modify(|copied| copied.problem = Some(error.to_string()));
                stored = outcome.retry().await;
            }
            result = match stored {
                Ok(stored) if stored.seq == index => result,
                Ok(stored) => {
                    result.and_then(|()| Err(anyhow!("entry {index} became message {} of the stream", stored.seq)))
                }
                Err(error @ StreamError::Unknown(_)) => Err(error.into()),
                Err(error) => result.and_then(|()| Err(error.into())),
            };
        }
        result
    }
}
