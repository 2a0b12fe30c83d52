//! Services of one node: leases, lookups, the choice of a provider, remote calls.

#![warn(missing_docs)]

pub mod calls;
pub mod choice;
pub mod find;
pub mod leases;
