//! Subscribers set the rate, and sources follow.
//!
//! A subscription's interval travels back along the path of the messages:
//!
//! 1. The subscriber's node thins the messages with a [`throttle`].
//! 2. It asks the nodes that send too many to thin them instead ([`upstream`]).
//! 3. The publisher's node reports the shortest interval on `$demand.TOPIC` ([`followers`]), scaled by its [`load`].

mod demand;
pub(crate) mod followers;
mod load;
pub(crate) mod throttle;
pub(crate) mod timers;
pub(crate) mod touched;
pub(crate) mod upstream;
