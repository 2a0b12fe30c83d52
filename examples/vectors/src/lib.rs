//! A vector index as a Sinew service. `main.rs` serves it, and `README.md` says how to use it.

pub mod calls;
pub mod index;
