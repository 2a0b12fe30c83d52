//! How a node holds retained values, and how a new subscription reads them. See also `persistent`.

pub(crate) mod local;
pub(crate) mod replay;
pub(crate) mod shares;
pub(crate) mod value;
pub(crate) mod values;
