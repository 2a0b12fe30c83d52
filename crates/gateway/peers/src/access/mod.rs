//! Access control in a running node. The rules themselves are in `sinew-access`.
//!
//! * `control` is what listeners and the mesh consult. It holds the admitted clients (`admission`), the admitted nodes
//!   (`nodes`) and the table of refusals (`denials`).
//! * `tokens` verifies the tokens of identity providers.
//! * `state` holds the node's copy of the list, and applies each change to all of them.
//! * `service` runs the tasks that keep the list current: `sync` with members, `introduce` on new connections of the
//!   overlay, `contact` with the hosts of the invite, `confirm` after a start without a saved list, `server` for
//!   requests from operators and nodes, and `save` for the disk.
//! * `client` and `search` serve the operator's commands.

pub(crate) mod admission;
pub(crate) mod client;
mod confirm;
pub(crate) mod contact;
pub(crate) mod control;
pub(crate) mod denials;
mod dialogue;
mod introduce;
pub(crate) mod joining;
pub(crate) mod mesh_port;
pub(crate) mod message;
pub(crate) mod nodes;
mod report;
mod restored;
mod save;
pub(crate) mod search;
mod server;
pub(crate) mod service;
pub(crate) mod state;
pub(crate) mod store;
mod sync;
mod targets;
pub(crate) mod tokens;
pub(crate) mod usage;
