//! The causes of errors that travel as text, because a new variant of [`Refusal`] or [`Rejection`] would be unknown to
//! older clients.
//!
//! Only this module writes and reads these texts. Clients and nodes of other releases act on them, so never change one.

use std::fmt::{self, Display};

use crate::quota::{OverQuota, Quota};
use crate::refusal::Refusal;
use crate::stream::error::Rejection;

/// The start of the reason for [`Cause::NodeExpelled`].
pub const NODE_EXPELLED: &str = "this node was expelled from the realm; connect to another one";
/// The start of the reason for [`Cause::UnknownKey`].
pub const UNKNOWN_KEY: &str = "the realm does not know this key";
/// The start of the reason for [`Cause::WrongLogin`].
pub const WRONG_LOGIN: &str = "the login is missing or wrong";

const ACCESS: &str = "access: ";
const NOT_MEMBER: &str = "not a member of the realm";
const NO_MESH: &str = "this node has no mesh";
const OVERLAPS: &str = " overlaps ";
const WRONG_NODE: &str = "the leader has changed";
const SLOW_LINK: &str = "the link to the node is too slow, and a response is still arriving";
const VIEW_OUTDATED: &str = "the access list changed: open the view again";
const READS_NARROWED: &str = "the access list changed: ask again";
const QUOTA: &str = "quota ";
const REACHED: &str = " of this login reached: at most ";

/// What has caused an error, where its variant does not say that. See [`Refusal::cause`] and [`Rejection::cause`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The login has reached a quota.
    Quota(OverQuota),
    /// The node is revoked itself, and so will never admit a client again.
    NodeExpelled,
    /// The access list does not know the client's key.
    UnknownKey,
    /// The client's password or nkey is missing or wrong.
    WrongLogin,
    /// The access list does not admit the client at present, for another reason.
    NotAdmitted,
    /// The peer has connected as a node, but is no member of the realm.
    NotMember,
    /// The peer has connected as a node to a node without a mesh.
    NoMesh,
    /// The stream's rules forbid the request.
    Breach(Breach),
    /// The schedule is not valid.
    BadSchedule(BadSchedule),
    /// A topic of the new stream is stored already.
    Overlap,
    /// The request needs the leader or a replica, and has reached another node.
    WrongNode,
    /// The request has timed out while an earlier response was still arriving.
    SlowLink,
    /// The client's permissions have changed, so it may no longer be allowed to see all that it has read.
    PermissionsChanged,
}

impl Refusal {
    /// What has caused it, if its text names a [`Cause`].
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Unavailable(text) if text == VIEW_OUTDATED => Some(Cause::PermissionsChanged),
            Self::Unavailable(text) => text.strip_prefix(ACCESS).map(read_access).or_else(|| read_quota(text)),
            Self::Denied(text) if text.starts_with(NOT_MEMBER) => Some(Cause::NotMember),
            Self::Denied(text) if text == NO_MESH => Some(Cause::NoMesh),
            _ => None,
        }
    }

    /// Whether the access list does not admit the client at present. A later list may.
    pub fn is_not_admitted(&self) -> bool {
        matches!(self, Self::Unavailable(text) if text.starts_with(ACCESS))
    }

    /// The quota that has caused it, if any.
    pub fn quota(&self) -> Option<OverQuota> {
        if let Cause::Quota(over) = self.cause()? { Some(over) } else { None }
    }

    /// A refusal by the access list.
    #[doc(hidden)]
    pub fn not_admitted(reason: impl Display) -> Self {
        Self::Unavailable(format!("{ACCESS}{reason}"))
    }

    /// See [`Cause::NotMember`].
    #[doc(hidden)]
    pub fn not_member() -> Self {
        Self::Denied(NOT_MEMBER.to_owned())
    }

    /// See [`Cause::NoMesh`].
    #[doc(hidden)]
    pub fn no_mesh() -> Self {
        Self::Denied(NO_MESH.to_owned())
    }

    /// See [`Cause::PermissionsChanged`].
    #[doc(hidden)]
    pub fn permissions_changed() -> Self {
        Self::Unavailable(VIEW_OUTDATED.to_owned())
    }
}

impl Rejection {
    /// What has caused it, if its text names a [`Cause`].
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Denied(text) => read_quota(text),
            Self::Invalid(text) => read_breach(text).or_else(|| read_bad_schedule(text)),
            Self::Conflict(text) if text.contains(OVERLAPS) => Some(Cause::Overlap),
            Self::Unavailable(text) if text == WRONG_NODE => Some(Cause::WrongNode),
            Self::Unavailable(text) if text == SLOW_LINK => Some(Cause::SlowLink),
            Self::Unavailable(text) if text == READS_NARROWED => Some(Cause::PermissionsChanged),
            _ => None,
        }
    }

    /// The quota that has caused it, if any.
    pub fn quota(&self) -> Option<OverQuota> {
        if let Cause::Quota(over) = self.cause()? { Some(over) } else { None }
    }

    /// See [`Cause::Overlap`].
    #[doc(hidden)]
    pub fn overlap(pattern: &str, taken: &str, stream: &str) -> Self {
        Self::Conflict(format!("{pattern}{OVERLAPS}{taken} of the stream {stream}: a topic can be stored only once"))
    }

    /// See [`Cause::WrongNode`].
    #[doc(hidden)]
    pub fn wrong_node() -> Self {
        Self::Unavailable(WRONG_NODE.to_owned())
    }

    /// See [`Cause::SlowLink`].
    #[doc(hidden)]
    pub fn slow_link() -> Self {
        Self::Unavailable(SLOW_LINK.to_owned())
    }

    /// See [`Cause::PermissionsChanged`].
    #[doc(hidden)]
    pub fn permissions_changed() -> Self {
        Self::Unavailable(READS_NARROWED.to_owned())
    }
}

/// Whether the reason of a failed job quotes [`Rejection::DiskFull`]. Workers of every kind and release pass that text
/// on, even through a shell command. In format 8 these words decide how the log is applied.
pub fn is_due_to_full_disks(reason: &str) -> bool {
    reason.contains("the disks of the replicas are full")
}

/// The text of a refusal by the access list, without the advice that follows its reason.
pub fn without_advice(text: &str) -> &str {
    text.split_once("; ").map_or(text, |(reason, _)| reason)
}

fn read_access(reason: &str) -> Cause {
    [(NODE_EXPELLED, Cause::NodeExpelled), (UNKNOWN_KEY, Cause::UnknownKey), (WRONG_LOGIN, Cause::WrongLogin)]
        .into_iter()
        .find_map(|(start, cause)| reason.starts_with(start).then_some(cause))
        .unwrap_or(Cause::NotAdmitted)
}

impl Display for OverQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match self.quota {
            Quota::Rate => " bytes a second",
            Quota::Stored => " bytes, counted by keep-bytes (max_bytes), which each of its streams needs",
            _ => "",
        };
        write!(f, "{QUOTA}{}{REACHED}{}{unit}", self.quota, self.allowed)
    }
}

fn read_quota(text: &str) -> Option<Cause> {
    let (name, rest) = text.strip_prefix(QUOTA)?.split_once(REACHED)?;
    Some(Cause::Quota(OverQuota { quota: Quota::named(name)?, allowed: rest.split(' ').next()?.parse().ok()? }))
}

/// Not a denial, after which a client would never connect again.
impl From<OverQuota> for Refusal {
    fn from(over: OverQuota) -> Self {
        Self::Unavailable(over.to_string())
    }
}

impl From<OverQuota> for Rejection {
    fn from(over: OverQuota) -> Self {
        Self::Denied(over.to_string())
    }
}

/// A request that a stream's rules forbid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Breach {
    /// See [`crate::stream::StreamRules::sealed`].
    #[error("the stream is sealed")]
    Sealed,
    /// See [`crate::stream::StreamRules::importing`].
    #[error("the stream is being imported, and takes no other messages")]
    Importing,
    /// See [`crate::stream::StreamRules::max_message_bytes`].
    #[error("the message is larger than the stream allows")]
    MessageBytes,
    /// Such a condition would hold for a state that its message does not follow.
    #[error("a condition is about a key, topic or stream that the transaction has written before")]
    LateCondition,
    /// See [`crate::stream::StreamRules::deny_delete`].
    #[error("the stream does not allow deleting messages")]
    Delete,
    /// See [`crate::stream::StreamRules::deny_purge`].
    #[error("the stream does not allow purging")]
    Purge,
    /// See [`crate::stream::StreamRules::allow_rollup`].
    #[error("the stream does not allow rollups")]
    Rollup,
    /// See [`crate::stream::StreamRules::allow_ttl`].
    #[error("the stream does not allow a time to live per message")]
    Ttl,
    /// See [`crate::stream::StreamRules::max_consumers`].
    #[error("the stream has as many consumers as it allows")]
    Consumers,
    /// See [`crate::stream::Retention::WorkQueue`].
    #[error("another consumer of the work queue has some of these topics")]
    SharedTopics,
    /// The log has an earlier format.
    #[error("this needs a newer format of the log; upgrade all nodes, then run `sinew store upgrade`")]
    Format,
}

impl From<Breach> for Rejection {
    fn from(breach: Breach) -> Self {
        Self::Invalid(breach.to_string())
    }
}

fn read_breach(text: &str) -> Option<Cause> {
    use Breach::*;
    [Sealed, Importing, MessageBytes, LateCondition, Delete, Purge, Rollup, Ttl, Consumers, SharedTopics, Format]
        .into_iter()
        .find(|breach| breach.to_string() == text)
        .map(Cause::Breach)
}

/// Why a schedule is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadSchedule {
    /// The stream takes none.
    #[error("schedules are not allowed")]
    Disabled,
    /// See [`crate::stream::Schedule::timing`].
    #[error("invalid timing of a schedule")]
    Timing,
    /// See [`crate::stream::Timing::Cron`].
    #[error("unknown time zone")]
    Zone,
    /// See [`crate::stream::Schedule::target`].
    #[error("invalid target of a schedule")]
    Target,
    /// See [`crate::stream::Schedule::source`].
    #[error("invalid source of a schedule")]
    Source,
    /// See [`crate::stream::SchedulePut::ends`].
    #[error("cannot end the schedule")]
    Ended,
}

impl BadSchedule {
    /// The rejection, with its details.
    pub fn because(self, details: impl Display) -> Rejection {
        Rejection::Invalid(format!("{self}: {details}"))
    }
}

fn read_bad_schedule(text: &str) -> Option<Cause> {
    use BadSchedule::*;
    let (start, _) = text.split_once(": ")?;
    [Disabled, Timing, Zone, Target, Source, Ended]
        .into_iter()
        .find(|problem| problem.to_string() == start)
        .map(Cause::BadSchedule)
}
