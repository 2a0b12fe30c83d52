//! The files of the replicated log. `docs/internals/store-format.md` describes their layout.
//!
//! [`open`] recovers a directory and returns its one [`Writer`] and a [`Store`] for any number of readers. All calls
//! block. The log is a sequence of *batches*, numbered from 1. The *state* is a snapshot: the result of applying the
//! log up to a certain batch. Its large parts are in [`Tables`]. This crate treats all contents as opaque bytes.
//!
//! A file stores each batch as one *record*: a header and checksummed content. Compaction keeps only the parts of a
//! batch that are still needed, and each such part is a record. An [`Extent`] is a range of bytes within a batch.

#![warn(missing_docs)]

pub mod atomic_file;
mod backup;
mod compact;
mod directory;
mod disk;
mod error;
#[cfg(any(test, feature = "simulation"))]
mod fuzz;
mod header;
mod import;
pub mod journal;
#[cfg(any(test, feature = "simulation"))]
mod memory;
mod record;
mod recovery;
mod salvage;
mod segment;
#[cfg(test)]
#[path = "../../../../tests/harness/size.rs"]
mod size;
mod state;
mod store;
mod synced;
mod tables;
#[cfg(test)]
mod tests;
mod vote;
mod window;
mod writer;

pub use backup::{Backup, backup};
pub use compact::{Compaction, Live};
pub use directory::{CACHE_BYTES, Directory};
pub use disk::{Disk, DiskFile, FileSystem, ReadOnly, Space};
pub use error::{Result, StoreError};
#[cfg(any(test, feature = "simulation"))]
pub use fuzz::fuzz_files;
pub use header::Label;
pub use import::Import;
#[cfg(any(test, feature = "simulation"))]
pub use memory::{Damage, MemoryDisk};
pub use record::{Extent, Kind, Record};
pub use recovery::{Opened, inspect, open};
pub use salvage::{Salvage, salvage, salvage_with, whole_batches};
pub use state::State;
pub use store::{Export, Store, Tail};
pub use tables::{FILTERED, Keeper, TableInfo, TableSizes, Tables};
pub use vote::{Condition, Vote};
pub use writer::{Write, Writer};
