//! This node's catalog of the realm's streams, so that a publish needs no query. Pub/sub and JetStream both go by it.
//!
//! | module | job |
//! |---|---|
//! | `contents` | what is known, and how the word of another node changes it |
//! | `handle` | the catalog as others use it |
//! | `presence`, `review` | the rule for a node that knows no streams: has the realm a store? |
//! | `fetch` | reading the catalog of another node, of any release |
//! | `follow` | the tasks that keep it current |
//! | `file` | its saved copy |

mod contents;
pub(super) mod fetch;
mod file;
pub(super) mod follow;
mod handle;
mod presence;
mod review;

pub(super) use contents::acknowledge;
pub use handle::{Catalog, CatalogUpdate};
