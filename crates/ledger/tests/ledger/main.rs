//! All tests of the ledger, in one program.

mod adversary;
mod commands;
mod consortium;
mod processes;
mod protocol;
mod simulation;
mod world;
