//! Puts back the sockets and notes that a cleaner of temporary files, or the user's last logout, has removed.
//!
//! Each round runs on tokio's blocking pool, and so keeps a thread of that pool alive. That protects the node's other
//! tasks: if the system has no further thread, `spawn_blocking` waits for an existing one, but panics without any.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{geteuid, getuid};
use sinew_link::Listener;
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

/// Shorter than the 10 s after which an idle thread of the pool ends.
const INTERVAL: Duration = Duration::from_secs(2);

type Duties = Arc<Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>>;

/// The task that restores the node's files. Dropping it ends the task.
pub(crate) struct Upkeep {
    duties: Duties,
    _task: AbortOnDropHandle<()>,
}

impl Upkeep {
    pub(crate) fn start() -> Self {
        let duties = Duties::default();
        Self { _task: AbortOnDropHandle::new(tokio::spawn(run(Arc::clone(&duties)))), duties }
    }

    /// Calls `restore` in each round. It may block, and must do nothing once the owner of its file has ended.
    pub(crate) fn add(&self, restore: impl Fn() + Send + Sync + 'static) {
        self.duties.lock().push(Arc::new(restore));
    }

    /// Keeps the file of a listener, if it is a Unix socket.
    pub(crate) fn add_listener(&self, listener: &Listener) {
        if let Some(file) = listener.socket_file() {
            self.add(move || file.restore());
        }
    }
}

impl std::fmt::Debug for Upkeep {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upkeep").finish_non_exhaustive()
    }
}

async fn run(duties: Duties) {
    let user = (getuid(), geteuid());
    let mut rounds = sinew_observe::ticks(INTERVAL);
    loop {
        rounds.tick().await;

        // A program that has given up root must not make root's files as another user.
        let due = if (getuid(), geteuid()) == user { duties.lock().clone() } else { Vec::new() };
        let round = async move { spawn_blocking(move || due.iter().for_each(|restore| restore())).await };

        // A task of its own, so that the next round comes even if this one has found no thread.
        let _panicked = tokio::spawn(round).await;
    }
}
