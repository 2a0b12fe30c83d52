//! Fills the gaps of a persistent session from streams.
//!
//! A live message does not know its place in a stream. So a session keeps a *position* that is a date of the store, and
//! knows the messages since then by their *fingerprint*. Where that is ambiguous, it repeats a message.
//!
//! The client has acknowledged everything that was stored before the position, which stays far enough behind that a
//! fault is known before the position passes it. A gap opens when the session is recovered or merged, when its queue
//! drops a message or reports a loss, and when any node fails or returns. After a fault, a stored message is skipped
//! only if the client has got it *after* the previous stored message on its topic, so the client ends on the stream's
//! last value. The gap stays open for a while, because messages that have waited for an election are stored late.
//!
//! A message of QoS 2 must not repeat, so the module `exact` keeps a list of those that may have been sent.
//!
//! For No Local, a replay leaves out the messages that have both the session's publisher id and its mark. A message
//! from before format 8 of the log has no mark, and is left out if it has the id. Release 0.1.4 used random ids for
//! clients without a login, so its sessions replay to such subscriptions only what is stored more than 15 s after their
//! arrival.
//!
//! After a fault, nobody knows which messages a failed member of a shared subscription was given. So one member claims
//! the dates of the gap, and replays what no member has acknowledged.
//!
//! The codec asks for a [`Read`], and the node answers with a [`Page`]. All dates are the store's, in milliseconds.

pub(crate) mod acknowledgements;
mod delivered;
pub(crate) mod exact;
pub(crate) mod fingerprints;
pub(crate) mod gap;
pub(crate) mod held;
pub(crate) mod reading;
mod saved;
mod shares;
pub(crate) mod store;
pub(crate) mod tracker;

pub use acknowledgements::{Acknowledged, Acknowledgements};
pub use shares::{ShareClaim, ShareClaims};
pub use store::{Cursor, Found, Page, Read, Share, Sources, View, publisher_id};
