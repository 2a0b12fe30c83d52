//! Links over each transport.

mod common;
mod families;
mod footprint;
mod handshake;
mod links;
mod memory;
mod signs;
mod unix;
