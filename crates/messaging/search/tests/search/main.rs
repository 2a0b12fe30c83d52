//! The rules of the ranking, and its quality on model-written questions.

mod quality;
mod rules;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod untrusted;
