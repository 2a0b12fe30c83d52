use std::time::Duration;

use crate::loopback::TrustLoopback;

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
        }
    }
}
