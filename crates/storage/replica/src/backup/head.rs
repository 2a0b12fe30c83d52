//! The first part of a backup.

use serde::{Deserialize, Serialize};
use sinew_store::Backup;

use super::access::ListVersion;
use crate::error::{LogError, Result};

/// Where the log ended when a backup began, as its leader has confirmed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupHead {
    /// The name of the node whose replica is read.
    pub node: String,
    /// The last batch.
    pub last: u64,
    /// The approximate size of all parts.
    pub bytes: u64,
    /// The access list of that node. `None` if it has none.
    pub access: Option<ListVersion>,
    pub(super) realm: u32,
    pub(super) log: u64,
    pub(super) generation: u64,
    pub(super) term: u64,
}

/// The message before the state's data: its last batch, and its tables.
pub(super) type StateHead = (u64, Option<Vec<[u64; 6]>>);

impl BackupHead {
    /// Reads part 0.
    pub fn decode(part: &[u8]) -> Result<Self> {
        part.strip_prefix(&[0]).and_then(|json| serde_json::from_slice(json).ok()).ok_or_else(malformed)
    }

    /// Whether a copy of any replica has all that was acknowledged at this point.
    pub const fn is_covered_by(&self, backup: &Backup) -> bool {
        // A former leader may have just as many batches, but others.
        let has_term = backup.last_term == 0 || backup.last_term >= self.term;
        self.is_log_of(backup) && backup.last >= self.last && has_term
    }

    /// Whether a backup is of the same log, since its last recovery.
    pub const fn is_log_of(&self, backup: &Backup) -> bool {
        backup.log == self.log && backup.generation == self.generation
    }
}

pub(super) fn malformed() -> LogError {
    LogError::Refused("the node has sent a backup that this release cannot read".to_owned())
}
