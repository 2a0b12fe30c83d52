//! Copies of streams. The leaf runs a task for each, and the hub only answers its requests.

pub(crate) mod answer;
mod ask;
mod follow;
pub(crate) mod link;
pub(crate) mod list;
mod prune;
mod revisions;
mod share;
mod source;
mod task;
