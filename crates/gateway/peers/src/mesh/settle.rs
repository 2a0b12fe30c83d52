//! The settles that a node makes for its clients without being asked.

use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_wire::PeerId;
use tokio::time::{timeout, timeout_at};

use super::Mesh;
use crate::realm::driver::{Command, request};

/// The time for the membership task to answer a settle that has reached its limit.
const ANSWER_TIME: Duration = Duration::from_millis(100);

impl Mesh {
    /// Whether [`Self::settle`] finds no member missing within `limit`. Only a few callers ask at once, so that a wave
    /// of reconnects does not flood the mesh. Cancel safe.
    pub async fn settle_in_turn(&self, limit: Duration) -> bool {
        let settled = async {
            let _turn = self.context.settle_turns.acquire().await;
            self.settle(limit).await.missing == 0
        };
        timeout(limit, settled).await.unwrap_or(false)
    }

    /// Whether those of `members` that are up confirm all earlier subscriptions until `limit`. Cancel safe.
    pub(crate) async fn settle_among(&self, members: Vec<PeerId>, limit: Instant) -> bool {
        let now = clock::now();
        let left = limit.saturating_duration_since(now);
        let asking = request(&self.commands, |answer| Command::SettleAmong { members, limit: left, answer });

        let settled = timeout_at((now + left + ANSWER_TIME).into(), asking).await;
        settled.ok().flatten().is_some_and(|settled| settled.missing == 0)
    }
}
