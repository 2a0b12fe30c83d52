//! A machine's disk and wall clock, and the host that one process sees of them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_store::{Damage, Directory, Disk, DiskFile, MemoryDisk, Space};
use tokio::time::sleep;

use super::dice::Dice;
use super::setup::Setup;
use super::trace;
use crate::host::{Host, Simulated};

/// The date at which each run begins.
const FIRST_DATE: Duration = Duration::from_secs(1_800_000_000);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Healthy,
    Slow,
    Hanging,
    /// Another program has left only a part of the reserve.
    Full,
}

#[derive(Debug, Default)]
pub(super) struct Hardware {
    pub(super) store: MemoryDisk,
    pub(super) state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) condition: Condition,
    pub(super) clock_ahead: Duration,
    /// While a killed process is dropped, its destructors must not tidy up.
    pub(super) is_off: bool,
    pub(super) has_store: bool,
    /// The small files beside the store.
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Hardware {
    pub(super) fn remove_store(&self) -> io::Result<()> {
        self.state.lock().has_store = false;
        self.store.list()?.iter().try_for_each(|name| self.store.remove(name))?;
        self.store.sync()
    }

    /// Puts a backup of the store on another machine. That takes real files.
    pub(super) fn back_up_to(&self, other: &Self) -> io::Result<()> {
        let source = tempfile::tempdir()?;
        for (name, bytes) in self.store.copy() {
            fs::write(source.path().join(name), bytes)?;
        }

        let target = source.path().join("backup");
        sinew_store::backup(source.path(), &target).map_err(io::Error::other)?;

        for entry in fs::read_dir(target)? {
            let entry = entry?;
            other.store.damage(&entry.file_name().to_string_lossy(), Damage::Replaced(fs::read(entry.path())?))?;
        }
        other.state.lock().has_store = true;
        Ok(())
    }

    fn condition(&self) -> Condition {
        self.state.lock().condition
    }

    fn mounted(&self) -> io::Result<&MemoryDisk> {
        let state = self.state.lock();
        if state.has_store && !state.is_off { Ok(&self.store) } else { Err(io::ErrorKind::NotFound.into()) }
    }
}

impl Disk for Hardware {
    fn list(&self) -> io::Result<Vec<String>> {
        self.mounted()?.list()
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        self.mounted()?.open(name, create)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.mounted()?.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.mounted()?.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.mounted()?.sync()
    }

    fn space(&self) -> io::Result<Space> {
        let free = if self.condition() == Condition::Full { 768 << 20 } else { 50 << 30 };
        Ok(Space { free, total: 64 << 30 })
    }
}

pub(super) struct VirtualHost {
    hardware: Arc<Hardware>,
    dice: Dice,
    setup: Setup,
    /// The start of the process, by its own clock and by that of the run.
    started: (Instant, Duration),
}

impl VirtualHost {
    /// Call it in the runtime of the process.
    pub(super) fn new(hardware: Arc<Hardware>, dice: Dice, setup: Setup) -> Self {
        Self { hardware, dice, setup, started: (clock::now(), trace::now()) }
    }

    /// The time of the run, as far as this process has got.
    pub(super) fn now(&self) -> Duration {
        self.started.1 + clock::since(self.started.0)
    }
}

impl Host for VirtualHost {
    fn random(&self) -> u64 {
        self.dice.any()
    }

    fn wall_clock(&self) -> Duration {
        FIRST_DATE + self.now() + self.hardware.state.lock().clock_ahead
    }

    fn last_time_sync(&self) -> Option<u64> {
        None
    }

    fn is_slice_over(&self, _: Instant, _: Duration) -> bool {
        self.dice.one_in(8)
    }

    fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        Ok(self.hardware.state.lock().files.get(path).cloned().ok_or(io::ErrorKind::NotFound)?)
    }

    fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.hardware.state.lock().files.insert(path.to_owned(), bytes.to_vec());
        Ok(())
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        self.hardware.space()
    }

    fn may_exist(&self, _: &Path) -> bool {
        self.hardware.state.lock().has_store
    }

    fn directory(&self, _: &Path, _: Option<Space>) -> Directory {
        let mut directory = Directory::new(self.hardware.clone(), self.dice.any() as u32);
        directory.file_bytes = self.setup.file_bytes;
        directory.table_bytes = 64 << 10;
        directory
    }

    fn create_directory(&self, _: &Path) -> io::Result<()> {
        self.hardware.state.lock().has_store = true;
        Ok(())
    }

    fn move_aside(&self, _: &Path, _: &Path, _: bool) -> io::Result<()> {
        self.hardware.remove_store()
    }
}

impl Simulated for VirtualHost {
    fn delay(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            match self.hardware.condition() {
                Condition::Slow => sleep(self.dice.millis(0..800)).await,
                _ if self.dice.one_in(2) => sleep(self.dice.millis(0..self.setup.disk_ms)).await,
                _ => tokio::task::yield_now().await,
            }

            while self.hardware.condition() == Condition::Hanging {
                sleep(Duration::from_millis(100)).await;
            }
        })
    }
}
