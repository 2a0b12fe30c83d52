//! Decides whether the realm has a store, for a node that knows no streams. "Unknown" is not "none".

/// What such a node tells the others, in a tag. One that has or awaits a store has no tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Opinion {
    /// It has no sign of a store, but has not met its addresses.
    Undecided,
    /// It has no sign of a store, and waits for none of its own addresses.
    Open,
    NoStore,
}

impl Opinion {
    pub(super) const fn tag(self) -> &'static str {
        match self {
            Self::Undecided => "undecided",
            Self::Open => "open",
            Self::NoStore => "none",
        }
    }

    pub(super) fn from_tag(tag: &str) -> Option<Self> {
        [Self::Undecided, Self::Open, Self::NoStore].into_iter().find(|opinion| opinion.tag() == tag)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// This node or a member has or remembers a replica, or a backup.
    pub(super) sees_store: bool,
    /// The setting `store.expected`.
    pub(super) expected: Option<bool>,
    /// This node or a member, if it has `store.expected = restore`.
    pub(super) restore_awaited_by: Option<String>,
    /// It has found earlier that there is no store, or its realm has only just been created.
    pub(super) was_without_store: bool,
    /// Its addresses name another node, which may have a store.
    pub(super) joins: bool,
    /// It is one of its own addresses, and more than half of these know of no store.
    pub(super) has_majority: bool,
    /// All addresses to join have answered.
    pub(super) has_met_all: bool,
    /// The members that are up, by name.
    pub(super) members: Vec<(String, Option<Opinion>)>,
}

/// Why a node holds its acknowledgements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Doubt {
    StoreSeen,
    StoreExpected,
    RestoreAwaited(String),
    NotJoined,
    MemberWaits(String),
}

pub(super) fn judge(facts: &Facts) -> (Option<Opinion>, Option<Doubt>) {
    if facts.sees_store {
        return (None, Some(Doubt::StoreSeen));
    } else if let Some(name) = &facts.restore_awaited_by {
        return (None, Some(Doubt::RestoreAwaited(name.clone())));
    } else if facts.expected == Some(true) {
        return (None, Some(Doubt::StoreExpected));
    }

    let member_with = |opinion| facts.members.iter().find(|member| member.1 == opinion).map(|member| member.0.clone());
    let waiting = member_with(None).or_else(|| member_with(Some(Opinion::Undecided)));
    if facts.was_without_store
        || facts.has_majority
        || member_with(Some(Opinion::NoStore)).is_some()
        || (facts.has_met_all && waiting.is_none())
    {
        (Some(Opinion::NoStore), None)
    } else if !facts.joins || facts.expected == Some(false) {
        (Some(Opinion::Open), None)
    } else if facts.has_met_all {
        (Some(Opinion::Open), waiting.map(Doubt::MemberWaits))
    } else {
        (Some(Opinion::Undecided), Some(Doubt::NotJoined))
    }
}

impl Doubt {
    /// The cause and its cure. `silent` are the addresses to join at which nobody answers.
    pub(super) fn explain(&self, silent: &[String]) -> String {
        match self {
            Self::StoreSeen => "the realm has a store, and no member has named its streams yet \
                (if its nodes are down, start them, or finish a restore with `sinew store recover`)"
                .to_owned(),
            Self::StoreExpected => "`store.expected` is set, and no member knows the streams \
                (start the store's nodes, or create the first stream)"
                .to_owned(),
            Self::RestoreAwaited(name) => format!("node {name} waits for a backup to be restored"),
            Self::NotJoined => {
                let place = if silent.is_empty() { "its addresses to join".to_owned() } else { silent.join(", ") };
                format!(
                    "this node has met nobody at {place} (start the nodes there, or if the realm has no streams, set \
                     `store.expected = false`)"
                )
            }
            Self::MemberWaits(name) => format!("node {name} does not know them either (see `sinew check` there)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Opinion::{NoStore, Open, Undecided};
    use super::*;

    fn joiner(has_met_all: bool, members: &[Option<Opinion>]) -> Facts {
        let members = members.iter().map(|opinion| ("a".to_owned(), *opinion)).collect();
        Facts { joins: true, has_met_all, members, ..Facts::default() }
    }

    #[test]
    fn a_joiner_waits_until_all_have_answered_or_a_member_knows() {
        assert_eq!(judge(&joiner(false, &[])), (Some(Undecided), Some(Doubt::NotJoined)));
        assert_eq!(judge(&joiner(false, &[Some(Open)])), (Some(Undecided), Some(Doubt::NotJoined)));
        assert_eq!(judge(&joiner(false, &[None, Some(NoStore)])), (Some(NoStore), None));
        assert_eq!(judge(&joiner(true, &[Some(Open)])), (Some(NoStore), None));
    }

    #[test]
    fn a_seed_waits_for_most_of_its_addresses_and_an_undecided_node_vouches_for_nothing() {
        let seed = Facts { has_majority: true, ..joiner(false, &[Some(Undecided)]) };
        assert_eq!(judge(&seed), (Some(NoStore), None));
        assert_eq!(judge(&joiner(true, &[Some(Undecided)])), (Some(Open), Some(Doubt::MemberWaits("a".to_owned()))));
    }

    #[test]
    fn new_nodes_that_join_each_other_do_not_wait_for_ever() {
        let (first, doubt) = judge(&joiner(true, &[None]));
        assert_eq!(doubt, Some(Doubt::MemberWaits("a".to_owned())));
        assert_eq!(judge(&joiner(true, &[first])), (Some(NoStore), None));
    }

    #[test]
    fn a_sign_of_a_store_or_the_operator_outweighs_all_else() {
        let sure = Facts { was_without_store: true, ..joiner(true, &[Some(NoStore)]) };
        assert_eq!(judge(&Facts { expected: Some(true), ..sure.clone() }), (None, Some(Doubt::StoreExpected)));
        assert_eq!(judge(&Facts { sees_store: true, expected: Some(false), ..sure }), (None, Some(Doubt::StoreSeen)));
    }

    #[test]
    fn a_node_without_addresses_neither_waits_nor_vouches() {
        assert_eq!(judge(&Facts::default()), (Some(Open), None));
        assert_eq!(judge(&Facts { expected: Some(false), ..joiner(false, &[]) }), (Some(Open), None));
    }
}
