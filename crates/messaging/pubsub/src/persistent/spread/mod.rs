//! Spreads persistent values to the nodes that do not get their messages.
//!
//! A node that accepts an update sends it to its neighbours. In a large realm, each node that stores the update passes it
//! on to its own neighbours. Only the newest version of a topic is sent, whenever the link has room.
//!
//! The lock of [`Spread`](state::Spread) is taken after that of a shard, and before that of a node's queue.

mod advance;
mod catch_up;
mod comparison;
mod comparisons;
mod flight;
mod hand_over;
mod held;
mod listing;
mod outbox;
mod progress;
mod receive;
pub(crate) mod state;
mod wanted;

pub(crate) use flight::{NOTES, wrap};
