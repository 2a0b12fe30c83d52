//! The admin server's accept loop, which evicts waiting connections at the connection limit.

use std::fs::File;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use super::config::AdminConfig;
use super::connection::{self, Caller};
use super::listener::{Accepted, Listener};

/// A new connection is not evicted for this long, so that its request can arrive.
const MIN_AGE: Duration = Duration::from_millis(250);

/// Backoff after an accept error.
const BACKOFF: Duration = Duration::from_millis(100);

/// Accepts until the server stops, and returns when the last connection has ended.
pub(crate) async fn accept(
    listener: Listener,
    routes: Router,
    config: AdminConfig,
    mut stopped: watch::Receiver<bool>,
) {
    let mut acceptor = Acceptor { connections: JoinSet::new(), callers: Vec::new(), reserve: Reserve::new() };
    loop {
        let next = async {
            let accepted = acceptor.next(&listener).await;
            acceptor.make_room(config.max_connections.saturating_mul(2)).await;
            accepted
        };
        let accepted = tokio::select! {
            next = next => next,
            _ = stopped.wait_for(|stop| *stop) => break,
        };
        let caller = Arc::new(Caller::new());
        acceptor.callers.push(Arc::downgrade(&caller));
        let served = connection::serve(accepted, caller, routes.clone(), config.clone(), stopped.clone());
        acceptor.connections.spawn(served);
    }
    drop(listener);
    while acceptor.connections.join_next().await.is_some() {}
}

struct Acceptor {
    connections: JoinSet<()>,
    /// Oldest first. Each is owned by its connection's task.
    callers: Vec<Weak<Caller>>,
    reserve: Reserve,
}

impl Acceptor {
    async fn next(&mut self, listener: &Listener) -> Accepted {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = self.connections.join_next() => {
                    self.reserve.refill();
                    continue;
                }
            };
            match accepted {
                Ok(accepted) => return accepted,
                Err(error) if is_out_of_files(&error) && self.reserve.release() => {}
                Err(error) => {
                    warn!(%error, "the admin server can't accept");
                    sleep(BACKOFF).await;
                    self.reserve.refill();
                }
            }
        }
    }

    /// Returns when there are fewer connections than `max`, viewers not counted.
    async fn make_room(&mut self, max: usize) {
        while let Some(wait) = self.evict_oldest(max) {
            tokio::select! {
                Some(_) = self.connections.join_next() => self.reserve.refill(),
                () = sleep(wait) => {}
            }
        }
    }

    /// At the limit, evicts the longest-waiting connection and returns how long to wait before checking again.
    fn evict_oldest(&mut self, max: usize) -> Option<Duration> {
        self.callers.retain(|caller| caller.strong_count() > 0);
        let callers: Vec<Arc<Caller>> = self.callers.iter().filter_map(Weak::upgrade).collect();
        if callers.iter().filter(|caller| !caller.is_viewer()).count() < max.max(1) {
            return None;
        }
        match callers.iter().find_map(|caller| Some((caller, caller.waiting_for()?))) {
            Some((_, waited)) if waited < MIN_AGE => Some(MIN_AGE - waited),
            Some((caller, _)) => {
                caller.evict();
                Some(MIN_AGE)
            }
            None => Some(MIN_AGE),
        }
    }
}

/// Spare file descriptors. They are released when the process runs out, so that the admin server can still accept
/// connections and report the problem.
struct Reserve(Vec<File>);

impl Reserve {
    const FILES: usize = 8;

    fn new() -> Self {
        let mut reserve = Self(Vec::with_capacity(Self::FILES));
        reserve.refill();
        reserve
    }

    /// Reopens as many as possible.
    fn refill(&mut self) {
        while self.0.len() < Self::FILES {
            let Ok(file) = File::open("/dev/null") else { return };
            self.0.push(file);
        }
    }

    /// Closes one, if there is one.
    fn release(&mut self) -> bool {
        self.0.pop().is_some()
    }
}

/// `EMFILE` or `ENFILE`.
fn is_out_of_files(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(23 | 24))
}
