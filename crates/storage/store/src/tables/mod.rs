//! An ordered map on disk, for the parts of the state that grow with its contents.
//!
//! It is a log-structured merge tree without a log of its own. Changes collect in memory, and a [`Keeper`] writes them
//! to immutable files, which it merges later. A file counts only once a state file names it, so the map is always saved
//! together with the rest of the state, and a start replays the same batches for both.

mod block;
mod cache;
mod changes;
mod cursor;
mod file;
mod filter;
mod keeper;
mod map;
mod merge;
mod sheet;
#[cfg(test)]
mod tests;
mod tier;
mod write;

pub use file::TableInfo;
pub(crate) use file::{Table, names};
pub use filter::FILTERED;
pub use keeper::Keeper;
pub use map::{TableSizes, Tables};
