//! An MQTT session while it has no connection: its will, its stored messages and its expiry.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_connection::sleep_until;
use sinew_core::session::Session;
use sinew_mqtt::MqttCodec;
use sinew_wire::Refusal;
use tokio::time::timeout;

use crate::session::ClientSession;

/// The longest wait for a will to reach the queues of its subscribers.
const WILL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// All that belongs to a session. A resumed session moves to the task of its new connection.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) session: ClientSession,
    pub(super) codec: MqttCodec,
}

impl Client {
    /// Whether a later connection may resume the session.
    pub(super) fn is_persistent(&self) -> bool {
        !self.codec.session_expiry().is_zero() && self.session.is_admitted() && !self.session.is_draining()
    }

    /// Publishes the will, if there is one, and waits until it is queued. Otherwise its "offline" could overtake the
    /// "online" of the client's next connection. Cancel safe.
    pub(super) async fn publish_will(&mut self) {
        let now = Instant::now();
        self.codec.publish_will(&mut self.session, now);
        self.session.flush(now);
        let _ = timeout(WILL_TIMEOUT, self.store_while(|client| client.codec.is_will_pending())).await;
    }

    /// Stores messages until the session expires or the node ends it. Publishes a delayed will on time. Cancel safe.
    pub(super) async fn stay_offline(&mut self) {
        let since = Instant::now();
        if let Some(delay) = self.codec.will_delay() {
            let Err(_due) = timeout(delay, self.store_while(Self::is_persistent)).await else { return };
            self.publish_will().await;
        }
        let left = self.codec.session_expiry().saturating_sub(since.elapsed());
        let _ = timeout(left, self.store_while(Self::is_persistent)).await;
    }

    /// Passes the queue's items to the offline codec, which writes nothing.
    async fn store_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Refusal> {
        loop {
            let now = Instant::now();
            self.session.advance(now);
            let has_more = self.session.deliver(&mut self.codec, &mut BytesMut::new(), now);
            if !condition(self) {
                return Ok(());
            }
            let deadline = self.session.deadline();
            tokio::select! {
                changed = self.session.changed() => changed?,
                () = sleep_until(deadline) => {}
                () = tokio::task::yield_now(), if has_more => {}
            }
        }
    }

    /// Ends the session. A will that was delayed is due now.
    pub(super) async fn finish(mut self: Box<Self>) {
        self.publish_will().await;
        self.session.count_dropped(self.codec.stored() as u64);
        self.session.finish().await;
    }
}
