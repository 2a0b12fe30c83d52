//! `sinew stream`, `sinew kv` and `sinew queue`.

pub(super) mod kv;
pub(super) mod manage;
mod messages;
pub(super) mod queue;
pub(super) mod receipts;
pub(super) mod session;
mod work;
