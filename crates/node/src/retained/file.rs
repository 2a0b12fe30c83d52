//! The file of persistent retained values: when changes are appended to it, and when it is written anew.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, ErrorKind};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use sinew_pubsub::{PubSub, RetainedMark};
use sinew_store::atomic_file;
use sinew_store::journal::{self, Damage};
use sinew_wire::retained::Record;
use tracing::warn;

use super::format;
use super::history::HistoryFile;

pub(super) const NAME: &str = "retained";

/// The file is written anew when it exceeds twice its current records by this much.
const SLACK: u64 = 1 << 20;

/// The file is written anew when the clock has been set ahead by this much, because its expiry times are then too early.
const CLOCK_STEP: Duration = Duration::from_secs(5);

/// All methods block on the disk.
#[derive(Debug)]
pub(super) struct RetainedFile {
    pub(super) was_damaged: bool,
    pub(super) path: PathBuf,
    pubsub: PubSub,
    history: HistoryFile,
    /// The updates that the file includes.
    saved: RetainedMark,
    /// Where to append. `None` if the next save must write the whole file.
    end: Option<u64>,
    /// Both clocks when the expiry times in the file were last known to be right.
    checked: (Instant, SystemTime),
}

impl RetainedFile {
    /// Loads the values into `pubsub`, if the file exists.
    pub(super) fn open(path: PathBuf, pubsub: PubSub) -> io::Result<Self> {
        let restore =
            |records: &[u8]| are_well_formed(records) && pubsub.restore_retained(records, Instant::now()).is_ok();
        let mut damage = Damage::default();
        let end = match File::open(&path) {
            Ok(file) => format::read(BufReader::new(file), &mut damage, restore)?,
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };

        let saved = pubsub.retained_mark();
        let checked = (Instant::now(), SystemTime::now());
        let history = HistoryFile::open(&path, damage.is_none() && path.exists(), &pubsub);
        let mut file = Self { path, saved, pubsub, history, end, checked, was_damaged: !damage.is_none() };
        if !damage.is_none() {
            file.replace_damaged(damage);
        }
        Ok(file)
    }

    /// The node starts anyway: the other nodes send it the values that it lacks.
    fn replace_damaged(&mut self, Damage { mended, lost_bytes }: Damage) {
        let kept = journal::keep_damaged(&self.path);
        warn!(path = %self.path.display(), mended, lost_bytes, ?kept, "the file of retained values is damaged or cut off");

        self.end = None;
        if let Err(error) = self.rewrite() {
            warn!(path = %self.path.display(), %error, "could not save the retained values");
        }
    }

    fn rewrite(&mut self) -> io::Result<()> {
        self.history.save(&self.pubsub)?;
        let all = self.pubsub.retained_since(&RetainedMark::default());
        self.end = Some(atomic_file::replace(&self.path, |file| format::write_blocks(file, all))?);
        Ok(())
    }

    /// Saves the changes. Returns the bytes appended.
    pub(super) fn save(&mut self) -> io::Result<u64> {
        let now = Instant::now();
        let date = SystemTime::now();
        let (then, date_then) = self.checked;
        if date > date_then + (now - then) + CLOCK_STEP && self.pubsub.retained_stats().values > 0 {
            self.end = None;
            self.rewrite()?;
        }
        self.checked = (now, date);

        let mark = self.pubsub.retained_mark();
        self.history.save(&self.pubsub)?;
        if mark == self.saved {
            return Ok(0);
        }
        let most = 2 * self.pubsub.retained_stats().record_bytes as u64 + SLACK;
        let mut appended = 0;
        // Taken, so that a failure is followed by a whole file.
        if let Some(end) = self.end.take().filter(|end| *end <= most) {
            let new_end = self.append(end)?;
            appended = new_end - end;
            self.end = Some(new_end).filter(|_| !self.pubsub.forgot_retained_since(&self.saved));
        }
        if self.end.is_none() {
            self.rewrite()?;
        }
        self.saved = mark;
        Ok(appended)
    }

    fn append(&self, at: u64) -> io::Result<u64> {
        let mut file = OpenOptions::new().write(true).open(&self.path)?;
        let end = format::append(&mut file, at, self.pubsub.retained_since(&self.saved))?;
        file.sync_data()?;
        format::set_length(&mut file, end)?;
        file.sync_data().map(|()| end)
    }
}

/// Checked before any of them is restored, because wider damage can pass for one flipped bit.
pub(super) fn are_well_formed(mut records: &[u8]) -> bool {
    while !records.is_empty() {
        if Record::decode(&mut records).is_err() {
            return false;
        }
    }
    true
}
