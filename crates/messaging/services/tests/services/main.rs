//! Calls, discovery, leases and the choice of a provider.

mod calls;
mod choice;
mod find;
mod leases;
mod permits;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
#[path = "../../../../../tests/harness/soon.rs"]
mod soon;

/// How long `soon` waits.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(20);
