//! `sinew stream`, `sinew kv`, `sinew object`, `sinew queue` and `sinew lock`.

mod import;
mod jobs;
pub(super) mod kv;
pub(super) mod lock;
pub(super) mod manage;
mod messages;
pub(super) mod object;
pub(super) mod queue;
pub(super) mod receipts;
mod schedules;
pub(super) mod session;
mod work;
