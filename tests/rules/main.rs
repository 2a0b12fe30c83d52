//! The rules of the repository: layers, imports and documentation.

mod arrows;
mod circles;
mod docs;
