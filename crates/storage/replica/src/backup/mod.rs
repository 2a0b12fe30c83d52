//! Backups over the network.
//!
//! A replica sends these messages: a [`BackupHead`], the saved state, the pieces of its tables, what is left of the
//! batches that the state includes, and the later batches. Each message is cut into *parts*, which start with 1 if the
//! message goes on and otherwise with 0. The receiver asks for one part at a time, and then for the
//! [retained values](ValuesPart).

mod access;
mod head;
mod receive;
mod send;
mod values;

pub use access::ListVersion;
pub use head::BackupHead;
pub use receive::receive_backup;
pub(crate) use send::{Parts, running, serve};
pub(crate) use values::Values;
pub use values::ValuesPart;
