//! The tests: random stories, scripted stories, and tests of the simulator itself.

mod faults;
mod idle;
mod known_faults;
mod machine;
mod paths;
mod seeds;
mod steering;
