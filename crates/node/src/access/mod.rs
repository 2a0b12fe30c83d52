//! Access control: joining and leaving a realm, and the files in the data directory. `docs/internals/access-format.md`
//! describes the files.

mod disk;
mod history;
mod membership;
mod setup;
mod state_file;
mod store;
mod user_copy;

pub use membership::{join, joined, leave};
pub(crate) use setup::AccessSetup;
pub use store::list_version;
