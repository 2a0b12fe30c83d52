use std::time::Duration;

use sinew_wire::Control;
use tokio::time::Instant;

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::services::SettleError;
use crate::state::Shared;
use crate::subscription::Subscription;

/// The delay between two requests. It can be short, because the node waits before it gives an incomplete answer.
const PAUSE: Duration = Duration::from_millis(20);

/// How many other nodes know this client's subscriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settled {
    /// Other nodes that are up, including the `missing` ones.
    pub nodes: u32,
    /// Live nodes that have not.
    pub missing: u32,
}

impl Settled {
    /// Whether all live nodes have confirmed them.
    pub const fn is_complete(&self) -> bool {
        self.missing == 0
    }
}

impl Client {
    /// Waits until all live nodes of the realm know the subscriptions made so far. From then on, those subscriptions
    /// receive messages published at any node.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// let replies = client.subscribe("replies.>").await?;
    /// let settled = client.settle(Duration::from_secs(5)).await?;
    /// println!("{} nodes know, {} are not sure", settled.nodes, settled.missing);
    /// # drop(replies);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Nodes that have not confirmed by the deadline are counted in [`Settled::missing`], which is not an error. Waits
    /// while the client is disconnected. Cancel safe.
    ///
    /// # Errors
    /// [`SettleError::TimedOut`] if the node has not answered at all.
    pub async fn settle(&self, deadline: Duration) -> Result<Settled, SettleError> {
        settle(self.shared(), deadline).await
    }
}

impl Subscription {
    /// Waits until all live nodes know this subscription and all earlier ones. The same as [`Client::settle`].
    ///
    /// # Errors
    /// [`SettleError::TimedOut`] if the node has not answered at all.
    pub async fn ready(&self, deadline: Duration) -> Result<Settled, SettleError> {
        settle(self.shared(), deadline).await
    }
}

async fn settle(shared: &Shared, deadline: Duration) -> Result<Settled, SettleError> {
    let until = deadline_in(deadline);
    let mut last = None;
    let settling = async {
        loop {
            let ask = |request| Control::Settle { nonce: u64::from(request) };
            let read = |reply| {
                if let Control::Settled { nodes, missing, .. } = reply {
                    Some(Settled { nodes, missing })
                } else {
                    None
                }
            };
            let ended = || shared.end_error(SettleError::Closed, |_| SettleError::Denied);
            let settled = shared.query(&shared.settle_permits, ask, read).await.ok_or_else(ended)?;
            if settled.is_complete() {
                return Ok(settled);
            }
            last = Some(settled);
            shared.clock.sleep_until(Instant::now() + PAUSE).await;
        }
    };
    match shared.clock.timeout_at(until, settling).await {
        Ok(settled) => settled,
        Err(_) => last.ok_or(SettleError::TimedOut(deadline)),
    }
}
