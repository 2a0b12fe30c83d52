//! The codec at the level of bytes. `tests/clients` runs real clients against real nodes.

mod connecting;
mod dating;
mod delivering;
mod exercise;
mod filling;
mod merging;
mod naming;
mod publishing;
mod saving;
mod simulation;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod support;
