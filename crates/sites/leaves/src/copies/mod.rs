//! Copies of streams. The leaf runs a task for each, and the hub only answers its requests.

mod answer;
pub(crate) mod link;
pub(crate) mod list;
mod source;
mod task;
