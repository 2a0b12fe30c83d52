//! `sinew stream`, `sinew kv`, `sinew object` and `sinew queue`.

mod import;
mod jobs;
pub(super) mod kv;
pub(super) mod manage;
mod messages;
pub(super) mod object;
pub(super) mod queue;
pub(super) mod receipts;
pub(super) mod session;
mod work;
