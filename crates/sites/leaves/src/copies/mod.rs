//! Copies of streams. The leaf runs a task for each, and the hub only answers its requests.

mod answer;
mod ask;
pub(crate) mod link;
pub(crate) mod list;
mod prune;
mod revisions;
mod share;
mod source;
mod task;
