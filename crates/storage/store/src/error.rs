use std::io;

/// The result of an operation on the files.
pub type Result<T> = std::result::Result<T, StoreError>;

/// Why an operation on the files failed. The first field is the name of the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The operating system returned an error.
    #[error("cannot access {0}: {1}")]
    Io(String, io::Error),
    /// An fsync failed. The kernel may have dropped the data, so the call must not be retried.
    #[error("fsync of {0} failed: {1}")]
    Sync(String, io::Error),
    /// Data that was synced is missing or has changed.
    #[error("{0} is damaged: {1}")]
    Damaged(String, String),
    /// A later release wrote the file.
    #[error(
        "{0} has format {1}, and this release reads formats 1 and 2; run the release that wrote it, or a later one"
    )]
    Version(String, u16),
    /// The requested bytes were deleted.
    #[error("the data has been deleted")]
    Removed,
}

/// Turns damage into `None`, and passes other errors on.
pub(crate) fn if_intact<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(StoreError::Damaged(..)) => Ok(None),
        Err(error) => Err(error),
    }
}
