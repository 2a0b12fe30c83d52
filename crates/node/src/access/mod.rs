//! Access control: joining and leaving a realm, and the files in the data directory. `docs/internals/access-format.md`
//! describes the files.

mod disk;
mod history;
mod membership;
mod setup;
mod state_file;
mod store;
mod user_copy;

pub use membership::{decode_join_text, join, joined, leave, read_join_text};
pub(crate) use setup::AccessSetup;
pub use store::{confirm_first_list, list_version};
pub(crate) use user_copy::state_directory;
