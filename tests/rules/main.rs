//! The rules of the repository: layers, imports, builds, tests and documentation.

mod arrows;
mod builds;
mod circles;
mod dead_tests;
mod docs;
mod version;
