//! Calls between nodes in one process, with real frames and simulated links.

mod extras;
mod hostile;
mod lost;
mod simulation;
mod streams;
mod stress;
mod support;
mod unary;
