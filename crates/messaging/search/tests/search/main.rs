//! The rules of the ranking, and its quality on model-written questions.

mod quality;
mod rules;
mod untrusted;
