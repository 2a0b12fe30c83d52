use std::net::SocketAddr;
use std::time::Duration;

use sinew_admission::AccessControl;
use sinew_wire::PeerId;
use sinew_wire::entry::EntryLimits;

/// Limits and timeouts for listeners and clients.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// This node.
    pub node: PeerId,
    /// The realm it serves.
    pub realm: String,
    /// Admits the clients.
    pub access: AccessControl,
    /// Clients connected at once.
    pub max_clients: usize,
    /// Subscriptions of one client.
    pub max_subscriptions_per_client: usize,
    /// Largest payload and headers of one message.
    pub message: EntryLimits,
    /// Concurrent handshakes per listener. One address may use half of them. Up to 32 times as many connections wait;
    /// further ones are refused.
    pub max_pending_handshakes: usize,
    /// Timeout for a connection's first bytes, and again for its handshake and hello.
    pub handshake_timeout: Duration,
    /// A ping is sent after this long without a write.
    pub keep_alive: Duration,
    /// A connection is closed after this long without a read.
    pub idle_timeout: Duration,
    /// Published bytes of one client that the node may hold unprocessed.
    pub publish_window: u64,
    /// Publishes of one client that may wait for their result. Sent in the welcome; pub/sub enforces it.
    pub max_open_acks: usize,
    /// Longest deadline of an acknowledged publish; longer ones are cut to it.
    pub max_deadline: Duration,
    /// A provider with open calls gets no new ones after this much silence.
    pub provider_silence: Duration,
    /// Bytes of calls that may wait to be written to one client.
    pub call_queue: usize,
    /// The address of the node's admin server, sent in the welcome.
    pub admin: Option<SocketAddr>,
}

impl GatewayConfig {
    /// Defaults for a node of this identity.
    pub fn new(node: PeerId) -> Self {
        Self {
            node,
            realm: "default".to_owned(),
            access: AccessControl::unrestricted(),
            max_clients: 10_000,
            max_subscriptions_per_client: 100_000,
            message: EntryLimits::default(),
            max_pending_handshakes: 256,
            handshake_timeout: Duration::from_secs(3),
            keep_alive: Duration::from_secs(15),
            idle_timeout: Duration::from_secs(60),
            publish_window: 1 << 20,
            max_open_acks: 8_192,
            max_deadline: Duration::from_secs(300),
            provider_silence: Duration::from_secs(2),
            call_queue: 4 << 20,
            admin: None,
        }
    }
}
