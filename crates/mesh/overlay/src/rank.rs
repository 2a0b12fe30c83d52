//! How well a member is suited to carry the traffic of others.

use sinew_link::Address;
use sinew_wire::PeerId;

/// The ranks of carriers, from the best to the worst. Among equals, the round trip decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Rank {
    /// It has [`OverlayConfig::relay_server`](crate::OverlayConfig::relay_server).
    Relay,
    /// It can be dialled at a public address.
    Public,
    /// It is not known to have a public address, and no test has failed to dial it.
    #[default]
    Local,
    /// It is behind a NAT or a firewall.
    Hidden,
}

/// What a member's record says about the ways to it.
#[derive(Debug, Clone, Default)]
pub struct Approach {
    /// Its rank as a carrier.
    pub rank: Rank,
    /// The members that it stays connected to, because it can't be dialled. They are asked for a detour to it.
    pub anchors: Vec<PeerId>,
    /// Whether it has said that [its link is thin](crate::Overlay::is_link_thin).
    pub is_thin: bool,
    /// Its [listeners for clients](crate::client_addresses), which also take links.
    pub clients: Vec<Address>,
}
