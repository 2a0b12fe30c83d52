//! The tests: random stories, scripted stories, and tests of the simulator itself.

mod away;
mod backpressure;
mod faults;
mod fleet;
mod homes;
mod idle;
mod large;
mod long_calls;
mod machine;
mod order;
mod paths;
mod seeds;
mod slow_neighbour;
mod steering;
mod store;
mod thin;
mod visitors;
