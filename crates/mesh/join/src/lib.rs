//! How a node finds its realm, becomes a member, and knows that it may serve its clients.
//!
//! 1. **Finding a node.** The overlay dials the bootstrap addresses and the remembered members, and searches the local
//!    network. With an invite, [`Contacts`] also dials the invite's hosts and the known nodes that are absent. `targets`
//!    says whose turn it is, and `mesh_port` finds a host that has no client listener.
//! 2. **Being admitted.** In a secured realm, two nodes exchange their certificates and access lists: at a client
//!    listener ([`Applicant::join`]), or on a new connection of the overlay ([`dialogue`]). The [`Invitation`] keeps
//!    what came of it.
//! 3. **Catching up.** The membership fetches the members and their subscriptions and services. [`Join`] lets clients
//!    wait meanwhile, and sets the node's standing. `reach` decides whether the members found are the realm, and
//!    `nearby` when the search of the local network is over.
//! 4. **Becoming known.** A large realm spreads the news of a node slowly, until the [`Arrival`] is wanted.
//! 5. **Returning.** [`Absence`] notices that the node has been away, and so may have missed messages.
//!
//! The rest of the node reads the outcome in one [view](Join::view).
//!
//! The operator's commands find members in the same ways, with a [`MemberSearch`].
//!
//! The access list and the subscriptions belong to higher wings. `sinew-peers` provides them as the [`Applicant`] and
//! the [`Host`].

#![warn(missing_docs)]

mod absence;
mod addresses;
mod arrival;
mod contact;
pub mod dialogue;
mod invitation;
mod member_search;
mod mesh_port;
mod nearby;
mod parts;
mod progress;
mod reach;
mod targets;
mod viewer;

pub use absence::Absence;
pub use addresses::{place, silent_addresses};
pub use arrival::{Arrival, SETTLE_TIME};
pub use contact::{Applicant, Contacts, ENOUGH_ANSWERS, invite_addresses};
pub use invitation::{Invitation, InviteHosts, Joining};
pub use member_search::{FoundMember, MemberSearch};
pub use mesh_port::mesh_port_of;
pub use parts::{FormerMember, Host, InviteAtStart, JoinConfig, JoinParts, LocalNodes};
pub use progress::{EMBEDDED_JOIN_TIMEOUT, FirstMember, JOIN_TIMEOUT, Join, LOCAL_JOIN_TIMEOUT, SDK_JOIN_TIMEOUT};
pub use reach::direct_ip;
pub use targets::Target;

/// One filter, `sinew_peers`, selects all lines about clients and other nodes.
const LOG_TARGET: &str = "sinew_peers::join";
