//! What the access commands share: the operator's files, and reading and changing the list on the nodes.

pub(crate) mod archive;
pub(crate) mod change;
pub(crate) mod clock;
pub(crate) mod ended;
pub(crate) mod files;
pub(crate) mod history;
pub(crate) mod key_file;
pub(crate) mod offline;
pub(crate) mod outcome;
pub(crate) mod prompt;
mod search;
pub(crate) mod session;
