//! Calls between nodes in one process, with real frames and simulated links.

mod access;
mod extras;
mod hostile;
mod lost;
mod moving;
mod other_protocols;
mod pools;
mod silence;
mod simulation;
mod streams;
mod stress;
mod support;
mod unary;
