//! The named limits of a node.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy)]
enum Unit {
    Count,
    Bytes,
    Millis,
}

macro_rules! limits {
    ($($(#[$doc:meta])* $variant:ident = $name:literal in $unit:ident,)*) => {
        /// A limit of a node, as named in refusals and in `sinew_limit_refused_total{limit}`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Limit {
            $($(#[$doc])* $variant,)*
        }

        impl Limit {
            /// All limits, so that metrics can list each one from the start.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];
            const NAMES_AND_UNITS: &[(&str, Unit)] = &[$(($name, Unit::$unit)),*];
        }
    };
}

// The wire encodes a limit by its index, so add new ones at the end.
limits! {
    /// Clients connected to the node.
    Clients = "max_clients" in Count,
    /// Subscriptions of one client.
    SubscriptionsPerClient = "max_subscriptions_per_client" in Count,
    /// Subscriptions of the node.
    Subscriptions = "max_subscriptions" in Count,
    /// Bytes of one payload.
    MessageBytes = "max_message_bytes" in Bytes,
    /// Bytes of the headers of one message.
    HeaderBytes = "max_header_bytes" in Bytes,
    /// Bytes of one frame.
    FrameBytes = "max_frame_bytes" in Bytes,
    /// Messages of one run.
    RunMessages = "max_run_messages" in Count,
    /// Time to finish a handshake.
    HandshakeTime = "handshake_timeout" in Millis,
    /// Time without a frame.
    IdleTime = "idle_timeout" in Millis,
    /// Concurrent handshakes.
    PendingHandshakes = "max_pending_handshakes" in Count,
    /// Bytes published beyond the credit.
    PublishCredit = "publish_window" in Bytes,
    /// Bytes of all queues of the node together.
    QueueMemory = "queue_memory" in Bytes,
    /// Acknowledged publishes of one client that are still open.
    OpenAcks = "max_open_acks" in Count,
    /// Control frames a client leaves unread.
    ControlQueue = "control_queue" in Count,
    /// Services announced on the node.
    Services = "max_services" in Count,
    /// Services announced by one client.
    ServicesPerClient = "max_services_per_client" in Count,
    /// Time to live of a lease.
    LeaseTtl = "lease_ttl" in Millis,
    /// Bytes of the metadata of one service.
    MetadataBytes = "max_metadata_bytes" in Bytes,
    /// Open lookups of one client.
    Lookups = "max_lookups" in Count,
    /// Service watches of one client.
    Watches = "max_watches" in Count,
    /// Links to other nodes.
    Peers = "max_peers" in Count,
    /// Calls of one client that are open.
    CallsPerClient = "max_calls_per_client" in Count,
    /// Calls of the node that are open.
    Calls = "max_calls" in Count,
    /// Bytes of the argument or of the result of a non-streaming call.
    CallBytes = "max_call_bytes" in Bytes,
    /// How long a call may take.
    CallDeadline = "max_call_deadline" in Millis,
    /// Bytes of calls that wait to be written to one link.
    CallQueue = "call_queue" in Bytes,
    /// Bytes of a call sent beyond the credit.
    CallCredit = "call_credit" in Bytes,
    /// Messages queued for one subscription.
    QueueMessages = "max_queue_messages" in Count,
}

impl Limit {
    /// The name used in errors, metrics and the configuration.
    pub const fn as_str(self) -> &'static str {
        Self::NAMES_AND_UNITS[self as usize].0
    }

    /// Displays a value of the limit with its unit: `1048576 bytes`, `300s`. Counts have no unit.
    pub const fn with_unit(self, value: u64) -> WithUnit {
        WithUnit(self, value)
    }
}

/// See [`Limit::with_unit`].
#[derive(Debug, Clone, Copy)]
pub struct WithUnit(Limit, u64);

impl fmt::Display for WithUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(limit, value) = self;
        match Limit::NAMES_AND_UNITS[*limit as usize].1 {
            Unit::Count => write!(f, "{value}"),
            Unit::Bytes => write!(f, "{value} bytes"),
            Unit::Millis => write!(f, "{:?}", Duration::from_millis(*value)),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
