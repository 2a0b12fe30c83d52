//! The aggregation of reports.

mod aggregate;
mod hostile;
mod ring;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod windows;
