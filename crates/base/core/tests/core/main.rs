//! The queues, budgets and timers, through their public API.

mod budget;
mod liveness;
mod model;
mod overflow;
mod pacer;
mod queue;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod window;
