//! The aggregation of reports.

mod aggregate;
mod hostile;
mod ring;
mod windows;
