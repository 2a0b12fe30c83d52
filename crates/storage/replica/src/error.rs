use serde::{Deserialize, Serialize};
use sinew_store::StoreError;

/// Why an operation on the log failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LogError {
    /// No node of the realm has a log.
    #[error("the realm has no streams yet; create one with `sinew stream create`")]
    NoLog,
    /// Only the leader can do this.
    #[error("this node is not the leader of the log")]
    NotLeader,
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// Too many bytes are waiting to be committed.
    #[error("the log's write queue is full")]
    Busy,
    /// No majority of the replicas has room.
    #[error("the replicas' disks are full; free some space or delete messages")]
    DiskFull,
    /// The item does not fit into a batch.
    #[error("the request is larger than the log's limit of 20 MiB")]
    TooLarge,
    /// The bytes are no longer stored.
    #[error("the data has been deleted")]
    Removed,
    /// This replica has lost data.
    #[error("{0}")]
    Damaged(String),
    /// A later attempt would fail too, unless an operator steps in.
    #[error("{0}")]
    Refused(String),
}

pub(crate) type Result<T> = std::result::Result<T, LogError>;

impl LogError {
    pub(crate) fn unavailable(cause: impl ToString) -> Self {
        Self::Unavailable(cause.to_string())
    }

    pub(crate) fn no_leader() -> Self {
        Self::unavailable("the log has no leader, because no majority of its replicas is reachable; see `sinew store`")
    }

    pub(crate) fn all_down(nodes: &str) -> Self {
        Self::Unavailable(format!(
            "no node with a replica is up; last seen: {nodes}. Start them, or reconnect this node if it is cut off. \
             Only if that data is lost for good, restore a backup, or pass `--without all` to `sinew stream create`"
        ))
    }

    pub(crate) fn not_running() -> Self {
        Self::unavailable("no replica is running on this node; see `sinew store`")
    }
}

impl From<StoreError> for LogError {
    fn from(error: StoreError) -> Self {
        let text = error.to_string();
        match error {
            StoreError::Removed => Self::Removed,
            StoreError::Damaged(..) => Self::Damaged(text),
            StoreError::Io(..) => Self::Unavailable(text),
            StoreError::Sync(_, cause) if cause.kind() == std::io::ErrorKind::StorageFull => Self::Unavailable(text),
            StoreError::Sync(..) => Self::Refused(format!("{text}; check the disk and restart the node")),
            _ => Self::Refused(text),
        }
    }
}
