//! Hands the node a newer token before the connection's own expires.

use std::sync::Arc;
use std::time::Duration;

use sinew_wire::{Control, Refusal};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::login::Login;
use crate::state::Shared;

/// The least time between two requests to the source of tokens.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The renewal on one link, which ends when this is dropped.
#[derive(Default)]
pub(crate) struct TokenRenewal {
    _task: Option<AbortOnDropHandle<()>>,
}

impl TokenRenewal {
    /// Acts on [`Control::TokenExpires`]. The node names the time, so this machine's clock does not matter.
    pub(crate) fn schedule(shared: &Arc<Shared>, link: u64, in_ms: u64, refusal: Option<Refusal>) -> Self {
        let left = Duration::from_millis(in_ms);
        if let Some(reason) = refusal {
            warn!(%reason, ?left, "the node has refused the new token");
        }

        let login = shared.config.login.clone().filter(|login| login.is_renewable);
        let task = login.map(|login| tokio::spawn(renew(Arc::clone(shared), link, login, left)));
        Self { _task: task.map(AbortOnDropHandle::new) }
    }
}

/// Asks when half of the time is left. A source that still has the old token is so asked ever more often.
async fn renew(shared: Arc<Shared>, link: u64, login: Arc<Login>, left: Duration) {
    let start = Instant::now();
    let limit = shared.config.connect_timeout;
    loop {
        sleep((left.saturating_sub(start.elapsed()) / 2).max(MIN_PAUSE)).await;

        match timeout(limit, login.current()).await {
            Ok(Ok(token)) => {
                if shared.urgent(link, &Control::RenewToken(token)) {
                    return;
                }
            }
            Ok(Err(error)) => warn!(%error, "cannot renew the token"),
            Err(_) => warn!(?limit, "cannot renew the token: its source does not answer"),
        }
    }
}
