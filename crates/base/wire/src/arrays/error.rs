/// Why a value with arrays cannot be read, written or converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ArrayError {
    /// The payload does not follow the format.
    #[error("the payload with arrays is malformed: {0}")]
    Malformed(&'static str),
    /// The JSON does not have the name of each array once and in order, or has their prefix elsewhere too.
    #[error("the names of the arrays are ambiguous in their JSON")]
    Ambiguous,
    /// An array has a float that JSON cannot hold.
    #[error("an array has NaN or infinity, which have no form in JSON")]
    NotFinite,
    /// The JSON would be too large.
    #[error("the arrays have more than {limit} bytes as JSON")]
    TooLarge {
        /// The limit in bytes.
        limit: usize,
    },
}
