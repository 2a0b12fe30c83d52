//! One view of how a node stands with its realm, for the parts of the node above the mesh.
//!
//! A wrong answer here is a false acknowledgement or a second store. So each question has one predicate, and where two
//! predicates differ, their comments say why.

use sinew_wire::PeerId;

use crate::knowledge::Standing;

/// The addresses at which a node was told to find its realm: its bootstrap addresses, and the hosts of its invite.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses {
    /// Names what the node is configured to join. The store saves it, and compares it with an earlier value.
    pub configured: Vec<String>,
    /// How many nodes the addresses name. That includes this node, if it is among them.
    pub count: usize,
    /// The nodes that have answered there.
    pub nodes: Vec<PeerId>,
    /// The addresses at which no node answers.
    pub silent: Vec<String>,
    /// Whether this node has found itself among them.
    pub includes_own: bool,
    /// Whether a node has answered at one of them, or there are none.
    pub is_answered: bool,
    /// Whether this node has met none of the other hosts of an invite that is newer than the realm's first list.
    pub misses_earlier_hosts: bool,
}

/// Whether a node has members, or can expect some.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Company {
    /// No member is up, and nothing shows that one will be.
    Alone,
    /// No member is up. But a node has answered, a bootstrap address is being dialled, or another program is running on
    /// this host.
    Expected,
    /// A member is up.
    Members,
}

/// What a node has found out about its realm. It has no entry for each member, so a large join seldom changes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RealmView {
    standing: Standing,
    company: Company,
    addresses: Addresses,
    is_founder: bool,
}

impl RealmView {
    /// `is_founder` says that the operator has given this node the first access list of a new realm.
    pub const fn new(standing: Standing, company: Company, addresses: Addresses, is_founder: bool) -> Self {
        Self { standing, company, addresses, is_founder }
    }

    /// The view of a node without a mesh.
    pub fn standalone() -> Self {
        Self::new(Standing::Met, Company::Alone, Addresses { is_answered: true, ..Addresses::default() }, false)
    }

    /// Whether the node has bootstrap addresses or an invite, or has found the meeting port of its host taken.
    pub const fn is_told_to_join(&self) -> bool {
        !self.addresses.configured.is_empty()
    }

    /// Where the node was told to find its realm.
    pub const fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Whether the realm is so new that nothing can have been stored before this node came.
    pub const fn is_founder(&self) -> bool {
        self.is_founder
    }

    /// Whether the node has yet to learn the members of its realm and what they have.
    pub const fn is_joining(&self) -> bool {
        self.standing.is_joining()
    }

    /// Whether the node was told where its realm is, and has not met it. Unlike [`Self::is_joining`], this also holds for a
    /// host of its own invite while the other hosts are silent, because they may be waiting for its messages.
    pub fn lacks_named_realm(&self) -> bool {
        self.addresses.count > 0 && self.standing != Standing::Met
    }

    /// Whether another node is up.
    pub fn has_members(&self) -> bool {
        self.company == Company::Members
    }

    /// Whether the node is alone, and has no sign of another node.
    pub fn is_alone(&self) -> bool {
        self.company == Company::Alone
    }

    /// Whether the node has nobody to ask about the store yet, but expects somebody. Unlike [`Self::is_joining`], this
    /// ends with the first member, which knows whether there is a store. It also holds again when all members are lost.
    pub fn awaits_first_member(&self) -> bool {
        self.company == Company::Expected
    }

    /// Whether the addresses name another node, which may have a store.
    pub fn names_others(&self) -> bool {
        self.addresses.count > usize::from(self.addresses.includes_own)
    }

    /// Whether the node can ask everybody who may have the realm's store. One silent address is too many, because a
    /// node that has lost its disk has no other sign of the replicas.
    pub fn may_create_store(&self) -> bool {
        !self.awaits_first_member() && self.addresses.silent.is_empty()
    }

    /// Whether a new node has got to where the realm's store would be.
    ///
    /// Any member ends the join, so that live messages flow. But for the store, new nodes that have found only each
    /// other, as by mDNS, are as far from the realm as one of them alone. A seed may be the first node of its realm,
    /// unless its invite shows that the realm has run before.
    pub fn has_reached_addresses(&self) -> bool {
        let Addresses { is_answered, includes_own, misses_earlier_hosts, .. } = self.addresses;
        let has_reached = self.standing != Standing::Searching && is_answered;
        (has_reached || includes_own) && !misses_earlier_hosts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(standing: Standing, company: Company, addresses: Addresses) -> RealmView {
        RealmView::new(standing, company, addresses, false)
    }

    fn silent_seed() -> Addresses {
        Addresses { count: 1, silent: vec!["seed".to_owned()], ..Addresses::default() }
    }

    #[test]
    fn new_nodes_that_have_found_only_each_other_have_joined_but_are_far_from_the_store() {
        let view = view(Standing::Met, Company::Members, silent_seed());
        assert!(!view.is_joining() && !view.awaits_first_member());
        assert!(view.names_others() && !view.may_create_store() && !view.has_reached_addresses());
    }

    #[test]
    fn a_node_without_addresses_creates_a_store_unless_another_node_is_about_to_join_it() {
        let none = || Addresses { is_answered: true, ..Addresses::default() };
        assert!(view(Standing::Met, Company::Alone, none()).may_create_store());
        assert!(!view(Standing::Searching, Company::Expected, none()).may_create_store());
    }

    #[test]
    fn a_seed_may_be_the_first_node_unless_its_invite_is_newer_than_the_realm() {
        let seed = |misses_earlier_hosts| {
            let addresses = Addresses { count: 2, includes_own: true, misses_earlier_hosts, ..silent_seed() };
            view(Standing::Met, Company::Alone, addresses)
        };
        assert!(seed(false).has_reached_addresses() && !seed(false).may_create_store());
        assert!(!seed(true).has_reached_addresses());
    }
}
