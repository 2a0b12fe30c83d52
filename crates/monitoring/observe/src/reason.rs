use std::fmt;

use sinew_wire::{Limit, Refusal};

/// Declares an enum whose variants are the values of a metric label.
macro_rules! reasons {
    ($(#[$meta:meta])* pub enum $Enum:ident { $($(#[$doc:meta])* $Variant:ident = $label:literal,)* }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum $Enum {
            $($(#[$doc])* $Variant,)*
        }

        impl $Enum {
            /// Every reason, in the order of the counters.
            pub const ALL: [Self; [$($label),*].len()] = [$(Self::$Variant),*];

            /// The label in metrics and logs.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$Variant => $label,)*
                }
            }
        }

        impl fmt::Display for $Enum {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}

reasons! {
    /// Why a delivery did not happen: the `reason` of `sinew_dropped_total`.
    ///
    /// A drop is one message that one matching subscription did not get. Duplicates and refused runs are not drops and
    /// have their own counters.
    pub enum DropReason {
        /// The subscription's queue was full, and its policy dropped the oldest or newest message.
        QueueFull = "queue_full",
        /// A newer message of the same topic or key took its place (policy `latest`).
        Conflated = "conflated",
        /// Its time to live ended in the queue.
        Expired = "expired",
        /// The queue was still full after blocking its publishers for the maximum time (policy `block`).
        BlockTimeout = "block_timeout",
        /// The queues of the node together were at their memory budget.
        QueueMemory = "queue_memory",
        /// The subscription ended, or its session was lost, with the message still queued.
        SubscriberGone = "subscriber_gone",
        /// The node shut down before the message was written.
        Draining = "draining",
        /// The queue to another node was full, or that node blocked the publisher for too long. The sending node counts
        /// one drop per known subscription.
        ForwardQueueFull = "forward_queue_full",
        /// The other node died or restarted while the message was queued or in flight.
        NodeGone = "node_gone",
        /// The subscriber's node is not responding. If it returns, its subscribers learn how many messages they missed.
        NodeAway = "node_away",
        /// The access list does not allow the publish, or no longer allows the delivery.
        Denied = "denied",
        /// The headers are larger than a client accepts.
        HeadersTooLarge = "headers_too_large",
        /// The payload is larger than a client accepts.
        PayloadTooLarge = "payload_too_large",
        /// The subscriber reads no arrays, and JSON cannot hold the message.
        NoJsonForm = "no_json_form",
        /// This node has stalled with a stored message, and its publisher has sent newer ones through another.
        Overtaken = "overtaken",
    }
}

reasons! {
    /// Why a client's link ended: the `reason` of `sinew_links_closed_total`.
    pub enum CloseReason {
        /// The client said goodbye.
        Client = "client",
        /// The node is shutting down.
        Draining = "draining",
        /// Nothing was received for too long.
        Idle = "idle",
        /// A limit was reached; `sinew_limit_refused_total` says which.
        Limit = "limit",
        /// The client broke the protocol.
        Protocol = "protocol",
        /// The client spoke another version or named another realm.
        Mismatch = "mismatch",
        /// Not permitted.
        Denied = "denied",
        /// The link broke without a goodbye.
        Lost = "lost",
    }
}

impl From<&Refusal> for CloseReason {
    fn from(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Limit { limit: Limit::IdleTime, .. } | Refusal::Idle(_) => Self::Idle,
            Refusal::Limit { .. } => Self::Limit,
            Refusal::Version { .. } | Refusal::Realm(_) => Self::Mismatch,
            Refusal::Denied(_) | Refusal::Reserved => Self::Denied,
            Refusal::Unavailable(_) if refusal.is_not_admitted() => Self::Denied,
            Refusal::Draining => Self::Draining,
            Refusal::Closed => Self::Client,
            // Refusing a single request never closes a link, so any other refusal is a protocol violation.
            _ => Self::Protocol,
        }
    }
}
