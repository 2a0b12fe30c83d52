//! The settings that a client keeps after it has connected.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sinew_wire::FrameLimits;
use tokio_util::sync::CancellationToken;

use crate::login::Login;

pub(crate) const DEFAULT_MAX_CALLS: usize = 256;
pub(crate) const DEFAULT_MAX_IN_FLIGHT: usize = 4096;

/// Asks an embedded node for the count of [`FlushError::Stranded`](crate::FlushError::Stranded).
#[derive(Clone)]
pub(crate) struct StrandedCount(pub(crate) Arc<dyn Fn() -> u64 + Send + Sync>);

impl fmt::Debug for StrandedCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StrandedCount")
    }
}

/// See [`Builder`](crate::Builder) for the meaning of each field.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) login: Option<Arc<Login>>,
    /// What a node has last named as the id of the client's login.
    pub(crate) login_id: Arc<parking_lot::Mutex<Option<sinew_wire::PeerId>>>,
    pub(crate) hooks: crate::hooks::Hooks,
    pub(crate) compression: bool,
    pub(crate) connect_timeout: Duration,
    pub(crate) close_timeout: Duration,
    /// How long `close` waits for the store, if that is less than `close_timeout`.
    pub(crate) close_store_timeout: Option<Duration>,
    pub(crate) stream_timeout: Duration,
    /// `stream_timeout` is a default, which the arriving bytes of a read extend.
    pub(crate) reads_count_silence: bool,
    pub(crate) reconnect: Reconnect,
    /// Cancelled when the only node of this client has ended. Most clients have no such node.
    pub(crate) node_ended: CancellationToken,
    pub(crate) stranded: Option<StrandedCount>,
    pub(crate) retry_first: bool,
    pub(crate) max_in_flight: usize,
    pub(crate) max_calls: usize,
    pub(crate) max_call_bytes: usize,
    pub(crate) call_deadline: Duration,
    pub(crate) frame_limits: FrameLimits,
    pub(crate) max_payload: usize,
}

/// The backoff after a lost connection. Other servers are tried immediately. After that each delay is 1.5 times the
/// previous one, with 50 % jitter so that the clients of a restarting node do not return together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reconnect {
    /// The first delay. Default 100 ms.
    pub min_delay: Duration,
    /// The longest delay. Default 5 s.
    pub max_delay: Duration,
    /// How many times to try all servers before giving up. `None`, the default, is unlimited; 0 disables reconnecting.
    pub max_attempts: Option<u32>,
}

impl Default for Reconnect {
    fn default() -> Self {
        Self { min_delay: Duration::from_millis(100), max_delay: Duration::from_secs(5), max_attempts: None }
    }
}

impl Reconnect {
    /// Disables reconnecting.
    pub const fn never() -> Self {
        Self { min_delay: Duration::ZERO, max_delay: Duration::ZERO, max_attempts: Some(0) }
    }
}

impl Config {
    /// The largest payload that a node may deliver. The hello can only say whether that is more than 1 MiB.
    pub(crate) const fn max_received(&self) -> usize {
        if self.max_payload > sinew_wire::MAX_PAYLOAD { sinew_wire::MAX_LARGE_PAYLOAD } else { self.max_payload }
    }
}
