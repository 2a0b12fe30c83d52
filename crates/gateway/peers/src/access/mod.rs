//! Keeps a node's access list current, and applies it to the [`sinew_admission::AccessControl`].
//!
//! * `state` holds the node's copy of the list, and applies each change to the admitted clients and nodes.
//! * `service` runs the tasks that keep the list current: `sync` with members, `introduce` on new connections of the
//!   overlay, `applicant` at the hosts of the invite, `confirm` after a start without a saved list, `server` for
//!   requests from operators and nodes, and `save` for the disk.

mod applicant;
mod confirm;
mod introduce;
mod report;
mod restored;
mod save;
mod server;
pub(crate) mod service;
pub(crate) mod state;
mod sync;
