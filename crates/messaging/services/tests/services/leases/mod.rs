//! The registry of leases.

mod model;
mod registry;
