//! Lets only one of the tests that keep the cores busy run at a time.

use std::fs::File;

use rustix::fs::{FlockOperation, flock};

/// Held by the tests that keep the cores busy.
pub static CORES: Cores = Cores;

/// A lock on the file of the test program. It also works under nextest, where each test is a process.
#[derive(Debug)]
pub struct Cores;

impl Cores {
    /// Waits for the lock, which is held until the file is dropped.
    pub async fn lock(&self) -> File {
        let locking = tokio::task::spawn_blocking(|| {
            let program = File::open(std::env::current_exe()?)?;
            rustix::io::retry_on_intr(|| flock(&program, FlockOperation::LockExclusive))?;
            std::io::Result::Ok(program)
        });

        locking.await.expect("locking does not panic").expect("the test program can be locked")
    }
}
