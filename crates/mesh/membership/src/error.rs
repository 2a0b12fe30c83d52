//! The errors of this crate.

use sinew_wire::{DecodeError, TooOld};

/// Why something that another node sent was refused. Each reason is counted ([`crate::Counters::refused`]).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// A size limit was exceeded.
    #[error("{what} of {actual} bytes or entries, the limit is {allowed}")]
    TooLarge {
        /// The oversized item.
        what: &'static str,
        /// Its size.
        actual: usize,
        /// The limit.
        allowed: usize,
    },
    /// The input is not valid in this protocol version.
    #[error("malformed: {0}")]
    Malformed(String),
    /// A record of another realm.
    #[error("a record of the realm {0:?}")]
    Realm(String),
    /// A record that was not signed by the node it describes.
    #[error("a record that its node has not signed")]
    Signature,
    /// A record that is older than the one held.
    #[error("a record that is older than the one held")]
    Replayed,
    /// A record whose lifetime is zero or too long.
    #[error("a record that lives for {0} ms")]
    Lifetime(u64),
    /// A key or value that is not valid.
    #[error("a key or value that is not valid: {0}")]
    Key(&'static str),
    /// The member table is full.
    #[error("the limit of {0} members is reached")]
    TooManyMembers(usize),
    /// The member's published state exceeds a limit.
    #[error("the member's published state exceeds its key limit or {0} bytes")]
    TooMuchState(usize),
    /// The sender's record is unknown.
    #[error("the sender's record is unknown")]
    Stranger,
    /// The claimed sender differs from the authenticated one.
    #[error("the sender claims to be another node")]
    Impostor,
    /// A response that matches no pending request.
    #[error("a response that matches no pending request")]
    Unsolicited,
    /// The queue of [`crate::Membership::poll_output`] is full.
    #[error("the output queue is full")]
    Busy,
    /// This node has left the realm.
    #[error("this node has left the realm")]
    Left,
    /// The [filter](crate::RecordFilter) does not admit the record's node.
    #[error("a record of a node that is not admitted")]
    NotAdmitted,
    /// The record's node is of a release that this one does not work with.
    #[error("a record of a node that is {0}")]
    TooOld(#[from] TooOld),
}

impl Refused {
    /// Number of reasons.
    pub const REASONS: usize = 16;

    /// The names of all reasons, in the order of [`Self::index`].
    pub const NAMES: [&'static str; Self::REASONS] = [
        "too_large",
        "malformed",
        "realm",
        "signature",
        "replayed",
        "lifetime",
        "key",
        "too_many_members",
        "too_much_state",
        "stranger",
        "impostor",
        "unsolicited",
        "busy",
        "left",
        "not_admitted",
        "too_old",
    ];

    /// Position of the reason among all, for counters.
    pub const fn index(&self) -> usize {
        match self {
            Self::TooLarge { .. } => 0,
            Self::Malformed(_) => 1,
            Self::Realm(_) => 2,
            Self::Signature => 3,
            Self::Replayed => 4,
            Self::Lifetime(_) => 5,
            Self::Key(_) => 6,
            Self::TooManyMembers(_) => 7,
            Self::TooMuchState(_) => 8,
            Self::Stranger => 9,
            Self::Impostor => 10,
            Self::Unsolicited => 11,
            Self::Busy => 12,
            Self::Left => 13,
            Self::NotAdmitted => 14,
            Self::TooOld(_) => 15,
        }
    }

    /// The name of the reason, for metrics.
    pub const fn reason(&self) -> &'static str {
        Self::NAMES[self.index()]
    }

    /// Fails with [`Self::TooLarge`] if `actual` exceeds `allowed`.
    pub(crate) const fn check_size(what: &'static str, actual: usize, allowed: usize) -> Result<(), Self> {
        if actual > allowed { Err(Self::TooLarge { what, actual, allowed }) } else { Ok(()) }
    }

    /// Whether only a faulty or hostile sender can cause it. The other reasons also occur between correct nodes, when
    /// messages are reordered or a limit is reached.
    pub const fn is_hostile(&self) -> bool {
        matches!(
            self,
            Self::TooLarge { .. }
                | Self::Malformed(_)
                | Self::Realm(_)
                | Self::Signature
                | Self::Lifetime(_)
                | Self::Key(_)
                | Self::Impostor
        )
    }
}

impl From<DecodeError> for Refused {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// Why the node may not publish a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TooMany {
    /// The limit on keys of this kind is reached.
    #[error("the node publishes {0} keys of this kind already, the most that other nodes accept")]
    Keys(usize),
    /// The limit on the size of the published state is reached.
    #[error("the node's published state would exceed {0} bytes, the most that other nodes accept")]
    Bytes(usize),
    /// The key or its value is invalid.
    #[error("other nodes would refuse it: {0}")]
    Invalid(&'static str),
}
