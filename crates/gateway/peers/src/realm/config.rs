use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sinew_admission::AccessControl;
use sinew_join::JoinConfig;
use sinew_membership::MembershipConfig;
use sinew_wire::PeerId;

use crate::pool::PoolConfig;

/// How long a leaving node waits for the overlay to send its leave announcement, before it closes its links.
pub(crate) const LEAVE_TIME: Duration = Duration::from_millis(200);

/// How long the providers of a node that has crashed may take to return to it. The SDK retries about every 5 s.
pub(crate) const RECONNECT_TIME: Duration = Duration::from_secs(10);

/// Finds the Unix sockets on which the other nodes of this host accept links.
pub trait LocalSockets: Debug + Send + Sync {
    /// The socket of this incarnation of a node, if it has one that this node may use. It may be that of a killed node.
    fn find(&self, node: PeerId, epoch: u64) -> Option<PathBuf>;
}

/// Limits and timeouts of the mesh. The defaults suit up to several hundred nodes.
///
/// A greeting and a ping get at least six round trips, whatever their timeouts are.
#[derive(Debug, Clone)]
pub struct MeshConfig {
    /// The realm's name, sent in every hello and record.
    pub realm: String,
    /// The node's name for people, published in its record. May be empty.
    pub name: String,
    /// Admits the other nodes.
    pub access: AccessControl,
    /// Whether the node keeps its identity when it restarts.
    pub has_saved_key: bool,
    /// Whether the node runs inside a program.
    pub is_embedded: bool,
    /// Whether the node has a listener at which other programs can expect it.
    pub expects_clients: bool,
    /// Where the node expects to find others.
    pub join: JoinConfig,
    /// Set if this node links to the other nodes on its host through Unix sockets.
    pub local_sockets: Option<Arc<dyn LocalSockets>>,
    /// Limits and times of the membership.
    pub membership: MembershipConfig,
    /// How many links there may be, and how long an idle one stays.
    pub pool: PoolConfig,
    /// Timeout for each step of a greeting. Default 3 s.
    pub handshake_timeout: Duration,
    /// How long a link from a node whose record is not known yet may wait for it. Default 3 s.
    pub stranger_timeout: Duration,
    /// How many such links may wait at once. Default 64.
    pub max_strangers: usize,
    /// While messages to a peer are in flight, it is pinged after this much silence. Default 500 ms.
    pub ping_after: Duration,
    /// The link is dropped and redialled after this much silence, not counting time in which this process was stopped.
    /// Default 2.75 s.
    pub dead_after: Duration,
    /// Replaces `ping_after` while calls are open. Default 400 ms.
    pub call_ping_after: Duration,
    /// Replaces `dead_after` while calls are open. Default 2 s.
    pub call_dead_after: Duration,
    /// Bytes of calls that may wait to be written to one node. Default 16 MiB.
    pub call_queue: usize,
    /// An idle link is pinged after this much silence, and dropped after twice as much. Default 15 s.
    pub keep_alive: Duration,
    /// Seeds the membership's random choices.
    pub seed: u64,
}

impl MeshConfig {
    /// The defaults, for a realm.
    pub fn new(realm: impl Into<String>) -> Self {
        let realm = realm.into();
        Self {
            membership: MembershipConfig::new(realm.clone()),
            realm,
            access: AccessControl::unrestricted(),
            name: String::new(),
            has_saved_key: false,
            is_embedded: false,
            expects_clients: true,
            join: JoinConfig::default(),
            local_sockets: None,
            pool: PoolConfig::default(),
            handshake_timeout: Duration::from_secs(3),
            stranger_timeout: Duration::from_secs(3),
            max_strangers: 64,
            ping_after: Duration::from_millis(500),
            dead_after: Duration::from_millis(2_750),
            call_ping_after: Duration::from_millis(400),
            call_dead_after: Duration::from_secs(2),
            call_queue: 16 << 20,
            keep_alive: Duration::from_secs(15),
            seed: 0,
        }
    }
}
