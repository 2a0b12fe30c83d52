//! The file of a node's MQTT sessions: a journal of changes, which is rewritten when it has grown.
//! `docs/internals/mqtt-sessions.md` describes the format.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_core::Budget;
use sinew_mqtt::saved::Table;
use sinew_observe::Counter;
use sinew_store::atomic_file;
use sinew_store::journal::{self, Damage, Layout};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::records::{FILE_PIECE_BYTES, Place, Records, clock};

const NAME: &str = "mqtt-sessions";
const MAGIC: &[u8; 8] = b"SINEWMQS";
/// A later one must differ in two bits or more, or this release takes it for damage.
const VERSION: u32 = 1;
const LAYOUT: Layout = Layout { number: u32::from_be_bytes, may_be_torn: true };

/// The pause after a write, which gathers the next changes.
const GATHER: Duration = Duration::from_millis(10);
/// What is written is synced within this time.
const SYNC: Duration = Duration::from_secs(1);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// The file is rewritten when it has twice the size that it had after the last time, and this much more.
const SLACK: u64 = 4 << 20;

/// The file cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the MQTT sessions in {}", .path.display())]
pub struct SessionFileError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub source: io::Error,
}

/// Reads the sessions of a data directory, and says whether the file was whole. Blocks on the disk.
pub(super) fn read(data_dir: &Path, budget: &Arc<Budget>) -> Result<(Table, bool), SessionFileError> {
    let (path, mut table) = (data_dir.join(NAME), Table::default());
    match read_into(&path, &mut table, budget) {
        Ok(damage) if damage.is_none() => Ok((table, true)),
        Ok(Damage { mended, lost_bytes }) => {
            // The node starts anyway: a crash during a write leaves the same signs, and clients can subscribe again.
            let kept = journal::keep_damaged(&path);
            warn!(path = %path.display(), mended, lost_bytes, ?kept, "the file of MQTT sessions is damaged or cut off");
            Ok((table, false))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok((table, true)),
        Err(source) => Err(SessionFileError { path, source }),
    }
}

fn read_into(path: &Path, table: &mut Table, budget: &Arc<Budget>) -> io::Result<Damage> {
    let mut file = BufReader::new(File::open(path)?);
    let mut header = [[0; 4]; 3];
    match file.read_exact(header.as_flattened_mut()) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            return Ok(Damage { mended: 0, lost_bytes: size_of_val(&header) as u64 });
        }
        read => read?,
    }

    let has_magic = header[..2].as_flattened() == MAGIC;
    let version = u32::from_be_bytes(header[2]);
    if has_magic && (version ^ VERSION).count_ones() > 1 {
        return Err(io::Error::other(format!(
            "the file has format {version}, and this release reads format {VERSION}"
        )));
    }

    let mut damage = Damage { mended: u64::from(!has_magic || version != VERSION), lost_bytes: 0 };
    journal::read(file, LAYOUT, &mut damage, |piece| table.apply(piece, budget, clock()).is_ok())?;
    Ok(damage)
}

/// Writes the changes of the records until `closed` is cancelled, and then the last ones.
pub(super) async fn write(data_dir: PathBuf, records: Arc<Records>, closed: CancellationToken, failures: Counter) {
    let mut journal = Journal { path: data_dir.join(NAME), records: Arc::clone(&records), file: None, rewrite_at: 0 };
    records.follow(Place::File);
    let (mut sync_at, mut is_failing) = (None, false);
    // A node that never has a session has no file. One that exists may hold sessions that could not be restored.
    let mut is_due = journal.path.exists();
    loop {
        if !is_due {
            is_due = tokio::select! {
                biased;
                () = records.changed(Place::File) => true,
                () = closed.cancelled() => sync_at.is_some(),
                () = sinew_connection::sleep_until(sync_at) => true,
            };
        }
        let (now, is_last) = (Instant::now(), closed.is_cancelled());
        if std::mem::take(&mut is_due) {
            let waiting = records.take_syncs();
            let syncs = is_last || !waiting.is_empty() || *sync_at.get_or_insert(now + SYNC) <= now;
            sync_at.take_if(|_| syncs);
            let Ok((returned, result)) = spawn_blocking(move || journal.write(syncs)).await else { return };
            drop(waiting);

            (journal, is_due) = (returned, result.is_err());
            if let Err(error) = result {
                failures.inc();
                if !is_failing {
                    warn!(path = %journal.path.display(), %error, "the MQTT sessions could not be saved");
                }
            }
            is_failing = is_due;
        }
        if is_last {
            return;
        }
        closed.run_until_cancelled(sleep(if is_failing { RETRY } else { GATHER })).await;
    }
}

/// All methods block on the disk.
struct Journal {
    path: PathBuf,
    records: Arc<Records>,
    /// `None` at first and after a failure.
    file: Option<File>,
    rewrite_at: u64,
}

impl Journal {
    fn write(mut self, syncs: bool) -> (Self, io::Result<()>) {
        let result = match self.file.take() {
            Some(file) => self.append(file, syncs),
            None => self.rewrite(),
        };
        (self, result)
    }

    fn append(&mut self, mut file: File, syncs: bool) -> io::Result<()> {
        // Sessions may change faster than the disk writes, so a sync must not wait for the last change.
        let until = Instant::now() + SYNC;
        while Instant::now() < until && self.write_piece(&mut file)? > 0 {}
        if file.metadata()?.len() > self.rewrite_at {
            return self.rewrite();
        }
        if syncs {
            file.sync_data()?;
        }
        self.file = Some(file);
        Ok(())
    }

    fn rewrite(&mut self) -> io::Result<()> {
        self.records.follow(Place::File);
        let (mut bytes, mut most) = (0, self.records.bytes().saturating_mul(2));
        atomic_file::replace(&self.path, |file| {
            file.write_all(&[&MAGIC[..], &VERSION.to_be_bytes()].concat())?;
            // The limit ends the rewrite of sessions that change faster than the disk writes.
            while let written @ 1.. = self.write_piece(file)? {
                bytes += written as u64;
                most = most.saturating_sub(written);
                if most == 0 || written < FILE_PIECE_BYTES {
                    break;
                }
            }
            Ok(())
        })?;
        self.rewrite_at = 2 * bytes + SLACK;
        self.file = Some(File::options().append(true).open(&self.path)?);
        Ok(())
    }

    /// Returns its length, or 0 if the file lacks nothing.
    fn write_piece(&self, file: &mut File) -> io::Result<usize> {
        let Some(piece) = self.records.changes(Place::File) else { return Ok(0) };
        let front = [piece.len() as u32, crc32c::crc32c(&piece)].map(u32::to_be_bytes);
        file.write_all(&[front.as_flattened(), &piece].concat())?;
        Ok(piece.len())
    }
}
