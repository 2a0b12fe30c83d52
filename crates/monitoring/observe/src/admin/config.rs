use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::pass::LocalPass;
use crate::loopback::TrustLoopback;

/// What the admin server needs of its node to keep the host's other users out.
pub trait Guard: Debug + Send + Sync + 'static {
    /// Whether the node has an access list at present. Requests from its own host then need the token too.
    fn is_secured(&self) -> bool;

    /// The token of a secured node that has no [`AdminConfig::token`].
    fn generated_token(&self) -> Option<&str>;

    /// It stands for the token in requests from this host.
    fn pass(&self) -> &LocalPass;

    /// The file that has the pass. May block.
    fn pass_file(&self) -> Option<PathBuf>;
}

/// Limits of the admin server.
#[derive(Debug, Clone)]
pub struct AdminConfig {
    /// Maximum concurrent responses, not counting health checks and viewers; further requests wait. At twice this many
    /// connections, the longest-waiting one is closed to admit a new one. Default 64.
    pub max_connections: usize,
    /// Time to send the head of a request. Default 10 s.
    pub head_timeout: Duration,
    /// Timeout for producing a response (504), and for waiting for a slot (503). Default 10 s.
    pub answer_timeout: Duration,
    /// Maximum lifetime of a connection, to get rid of stalled readers. Default 60 s.
    pub max_age: Duration,
    /// A viewer that reads no frame for this long is disconnected. Default 60 s.
    pub viewer_silence: Duration,
    /// The token for remote requests: letters, digits and `-._~`. The default, `None`, refuses them.
    pub token: Option<String>,
    /// Which requests from this host need no token.
    pub trust_loopback: TrustLoopback,
    /// Without one, the node counts as open.
    pub guard: Option<Arc<dyn Guard>>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            max_connections: 64,
            head_timeout: Duration::from_secs(10),
            answer_timeout: Duration::from_secs(10),
            max_age: Duration::from_secs(60),
            viewer_silence: Duration::from_secs(60),
            token: None,
            trust_loopback: TrustLoopback::default(),
            guard: None,
        }
    }
}
