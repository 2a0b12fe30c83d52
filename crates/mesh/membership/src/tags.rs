//! The facts about a node that its record has no field for, such as its name. Each travels as `key=value` among the
//! client addresses, where nodes skip an entry that is not a URL.
//!
//! Only this module knows the keys and words. Nodes of other releases read them, so never change one.

use std::collections::BTreeMap;

use sinew_wire::Features;

use crate::knowledge::{KeyStorage, Traits};
use crate::record::{ListRoom, MAX_ADDRESS, NodeInfo};

/// A fact about a node. A *flag* has no value.
// In the order of the keys, which is their order in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Tag {
    /// The version of the access list in the node's backup, as `SIGNER.VERSION`.
    Backup,
    /// The node's certificate.
    Certificate,
    /// How many members have left while the node was cut off. The others have missed their goodbyes.
    Departures,
    /// The nodes on this node's host whose processes it has seen end. It gets only the room that the addresses leave.
    Ended,
    /// In a node's last record, the subscribers that have missed its messages.
    Gaps,
    /// The host and port of the node's listener for HTTP.
    Http,
    /// The same for HTTPS.
    Https,
    /// The flag of a node that others may find by chance, on its host or by multicast DNS, until it has met its realm.
    Joining,
    /// The log that the node has a replica of.
    Replica,
    /// Whether a node that knows no streams takes the realm to have none.
    Catalog,
    /// Why the node is against creating a store.
    Hold,
    /// What the node says about the store.
    Notice,
    /// The node takes MQTT sessions, in this version of what the nodes send each other.
    Mqtt,
    /// The name that the node gives itself.
    Name,
    /// The host and port of the node's listener for NATS.
    Nats,
    /// The same for NATS with TLS.
    NatsTls,
    /// The recovery key of the realm whose access list the node enforces.
    Realm,
    /// The flag of a node that is closing, and so cannot take over the retained updates of another one.
    RetainedClosing,
    /// The flag of a node that has refused a retained value lately. It cannot pass that value on, so others bypass it.
    RetainedFull,
    /// Changes with what the node knows of its leaves. A node that has never had one lacks it.
    Roster,
    /// The public address of the NAT that the node is behind.
    Router,
    /// The node's [`Trait`]s.
    Traits,
    /// The flag of a node whose access list is neither saved nor confirmed.
    Unconfirmed,
    /// The flag of a node with an access list whose key ends with its process.
    UnsavedKey,
    /// The standing of a node that may dial a hub.
    Uplink,
    /// The node cannot be dialled, except through these members.
    Anchors,
}

/// What a tag's value may be.
enum Value {
    /// Always this word.
    Flag(&'static str),
    /// At most so many bytes. With these limits all tags fit into one record.
    UpTo(usize),
}

impl Tag {
    const fn layout(self) -> (&'static str, Value) {
        const SHORT: Value = Value::UpTo(48);
        const MEDIUM: Value = Value::UpTo(128);
        const LONG: Value = Value::UpTo(MAX_ADDRESS);
        match self {
            Self::Backup => ("backup", SHORT),
            Self::Certificate => ("cert", LONG),
            Self::Departures => ("departures", SHORT),
            Self::Ended => ("ended", LONG),
            Self::Gaps => ("gaps", LONG),
            Self::Http => ("http", LONG),
            Self::Https => ("https", LONG),
            Self::Joining => ("joining", Value::Flag("1")),
            Self::Replica => ("log0", SHORT),
            Self::Catalog => ("log0.catalog", SHORT),
            Self::Hold => ("log0.hold", SHORT),
            Self::Notice => ("log0.notice", LONG),
            Self::Mqtt => ("mqtt", SHORT),
            Self::Name => ("name", MEDIUM),
            Self::Nats => ("nats", LONG),
            Self::NatsTls => ("nats+tls", LONG),
            Self::Realm => ("realm", MEDIUM),
            Self::RetainedClosing => ("retained-closing", Value::Flag("1")),
            Self::RetainedFull => ("retained-full", Value::Flag("1")),
            Self::Roster => ("roster", SHORT),
            Self::Router => ("router", SHORT),
            Self::Traits => ("traits", MEDIUM),
            Self::Unconfirmed => ("unconfirmed", Value::Flag("list")),
            Self::UnsavedKey => ("unsaved", Value::Flag("key")),
            Self::Uplink => ("uplink", LONG),
            Self::Anchors => ("via", MEDIUM),
        }
    }

    /// Its value in a record. The membership has checked the length, and that there are no control characters.
    pub fn of(self, info: &NodeInfo) -> Option<&str> {
        let (key, _) = self.layout();
        info.data.iter().find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
    }

    /// Whether a record has it.
    pub fn is_in(self, info: &NodeInfo) -> bool {
        self.of(info).is_some()
    }

    /// `None` if a record cannot carry this value.
    fn entry(self, value: &str) -> Option<String> {
        let (key, value) = match self.layout() {
            (key, Value::Flag(word)) => (key, word),
            (key, Value::UpTo(longest)) if value.len() <= longest => (key, value),
            _ => return None,
        };
        Some(format!("{key}={value}")).filter(|entry| ListRoom::is_valid(entry))
    }
}

/// What a node's loss would mean, and how it is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trait {
    /// The node keeps its identity when it restarts.
    SavedKey,
    /// Only the program that embeds the node uses it.
    OwnClients,
    /// The node has lost half of its realm.
    CutOff,
    /// The node is stopping for good, so that no change of the access list has to reach it.
    Retired,
    /// The node has `mesh.relay_server`.
    Relay,
    /// The node is behind a NAT, and can be dialled through it.
    Public,
    /// The node's link is thin, so that dials and probes of it need more time.
    Thin,
}

impl Trait {
    const fn word(self) -> &'static str {
        match self {
            Self::SavedKey => "saved-key,",
            Self::OwnClients => "own-clients,",
            Self::CutOff => "cut-off,",
            Self::Retired => "retired,",
            Self::Relay => "relay,",
            Self::Public => "public,",
            Self::Thin => "thin,",
        }
    }

    /// Whether a value of [`Tag::Traits`] has it.
    pub fn is_among(self, words: &str) -> bool {
        words.split_inclusive(',').any(|word| word == self.word())
    }

    /// Whether a record has it.
    pub fn is_in(self, info: &NodeInfo) -> bool {
        Tag::Traits.of(info).is_some_and(|words| self.is_among(words))
    }
}

/// A node's own tags. Each method that changes them returns whether they differ afterwards.
#[derive(Debug, Clone, Default)]
pub struct Tags(BTreeMap<Tag, String>);

impl Tags {
    /// Sets or removes a tag.
    pub fn set(&mut self, tag: Tag, value: Option<String>) -> bool {
        let before = match value {
            Some(value) => self.0.insert(tag, value),
            None => self.0.remove(&tag),
        };
        before.as_ref() != self.0.get(&tag)
    }

    /// Sets or removes a flag.
    pub fn set_flag(&mut self, flag: Tag, is_set: bool) -> bool {
        self.set(flag, is_set.then(String::new))
    }

    /// Sets or removes a trait.
    pub fn set_trait(&mut self, which: Trait, is_set: bool) -> bool {
        let words = self.0.entry(Tag::Traits).or_default();
        if which.is_among(words) == is_set {
            return false;
        }

        *words = if is_set { format!("{words}{}", which.word()) } else { words.replace(which.word(), "") };
        true
    }

    /// Whether the tag is set.
    pub fn has(&self, tag: Tag) -> bool {
        self.0.contains_key(&tag)
    }

    /// The tags that no record can carry, because their value is too long or has a control character.
    pub fn invalid(&self) -> impl Iterator<Item = Tag> {
        self.0.iter().filter(|(tag, value)| tag.entry(value).is_none()).map(|(tag, _)| *tag)
    }

    /// The client addresses, followed by all valid tags. If a record has no room for both, the last addresses go.
    pub fn after(&self, addresses: Vec<String>) -> Vec<String> {
        let mut room = ListRoom::DATA;
        let entries = |is_optional: bool| -> Vec<String> {
            let tags = self.0.iter().filter(|(tag, _)| (**tag == Tag::Ended) == is_optional);
            tags.filter_map(|(tag, value)| tag.entry(value)).collect()
        };

        let tags = room.fill(entries(false));
        [room.fill(addresses), tags, room.fill(entries(true))].concat()
    }
}

/// The name, and the record without its tags, for listings.
pub fn split(info: &NodeInfo) -> (Option<String>, NodeInfo) {
    let mut rest = info.clone();
    rest.data.retain(|entry| !entry.contains('='));
    (Tag::Name.of(info).map(str::to_owned), rest)
}

/// What a record says of its node. `is_local` says whether that node runs on this host.
pub fn traits(info: &NodeInfo, is_local: bool) -> Traits {
    Traits {
        name: Tag::Name.of(info).unwrap_or_default().to_owned(),
        key: if Trait::SavedKey.is_in(info) { KeyStorage::Saved } else { KeyStorage::Unsaved },
        has_only_own_clients: Trait::OwnClients.is_in(info),
        is_cut_off: Trait::CutOff.is_in(info),
        is_local,
        is_older: !Features(info.features).contains(Features::RELEASE_0_3_0),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use sinew_wire::PeerId;

    use super::*;

    /// Each tag with the value `x`, as release 0.2.0 writes it, and in its order.
    pub(crate) const RELEASED: [(Tag, &str); 25] = [
        (Tag::Backup, "backup=x"),
        (Tag::Certificate, "cert=x"),
        (Tag::Departures, "departures=x"),
        (Tag::Gaps, "gaps=x"),
        (Tag::Http, "http=x"),
        (Tag::Https, "https=x"),
        (Tag::Joining, "joining=1"),
        (Tag::Replica, "log0=x"),
        (Tag::Catalog, "log0.catalog=x"),
        (Tag::Hold, "log0.hold=x"),
        (Tag::Notice, "log0.notice=x"),
        (Tag::Mqtt, "mqtt=x"),
        (Tag::Name, "name=x"),
        (Tag::Nats, "nats=x"),
        (Tag::NatsTls, "nats+tls=x"),
        (Tag::Realm, "realm=x"),
        (Tag::RetainedClosing, "retained-closing=1"),
        (Tag::RetainedFull, "retained-full=1"),
        (Tag::Roster, "roster=x"),
        (Tag::Router, "router=x"),
        (Tag::Traits, "traits=x"),
        (Tag::Unconfirmed, "unconfirmed=list"),
        (Tag::UnsavedKey, "unsaved=key"),
        (Tag::Uplink, "uplink=x"),
        (Tag::Anchors, "via=x"),
    ];

    /// Every tag, with the longest value that it takes.
    pub(crate) fn largest() -> Tags {
        let longest = |tag: Tag| (0..=MAX_ADDRESS).map(|len| "x".repeat(len)).rfind(|value| tag.entry(value).is_some());
        Tags(RELEASED.into_iter().map(|(tag, _)| (tag, longest(tag).unwrap())).collect())
    }

    fn record_with(tags: &Tags) -> NodeInfo {
        let (peer, data) = (PeerId::from_public_key([1; 32]), tags.after(Vec::new()));
        NodeInfo { peer, epoch: 1, data, mesh: Vec::new(), region: String::new(), features: 0 }
    }

    #[test]
    fn each_tag_travels_as_in_release_0_2_0() {
        assert_eq!(Tag::Anchors as usize + 1, RELEASED.len() + [Tag::Ended].len());
        let all = Tags(RELEASED.into_iter().map(|(tag, _)| (tag, "x".to_owned())).collect());
        assert_eq!(all.after(Vec::new()), RELEASED.map(|(_, entry)| entry));

        for (tag, entry) in RELEASED {
            let info = record_with(&Tags([(tag, "x".to_owned())].into()));
            let found: Vec<_> = RELEASED.iter().filter_map(|(other, _)| Some((*other, other.of(&info)?))).collect();
            assert_eq!(found, [(tag, entry.split_once('=').unwrap().1)]);
        }
    }

    #[test]
    fn a_report_of_ended_nodes_takes_the_room_of_no_address() {
        let mut tags = Tags::default();
        let addresses = vec!["quic://10.0.0.1:4400".to_owned(); crate::MAX_ADDRESSES];
        let without = tags.after(addresses.clone());

        tags.set(Tag::Ended, Some("x".to_owned()));
        assert_eq!(tags.after(Vec::new()), ["ended=x"]);
        assert_eq!(tags.after(addresses), without);
    }

    #[test]
    fn each_trait_travels_as_in_release_0_2_0() {
        use Trait::*;
        let mut tags = Tags::default();
        for which in [SavedKey, OwnClients, CutOff, Retired, Relay, Public, Thin] {
            assert!(!which.is_in(&record_with(&tags)));
            assert!(tags.set_trait(which, true) && !tags.set_trait(which, true));
            assert!(which.is_in(&record_with(&tags)));
        }

        assert_eq!(tags.after(Vec::new()), ["traits=saved-key,own-clients,cut-off,retired,relay,public,thin,"]);
        assert!(tags.set_trait(CutOff, false));
        assert_eq!(tags.after(Vec::new()), ["traits=saved-key,own-clients,retired,relay,public,thin,"]);
    }

    #[test]
    fn the_longest_values_that_nodes_write_are_valid() {
        let peer = PeerId::from_public_key([0xff; 32]);
        for (tag, value) in [
            (Tag::Backup, format!("{}.{}", u32::MAX, u64::MAX)),
            (Tag::Certificate, format!("{:x<32} {peer} 9999-12-31T23:59:59Z by {peer} {:x<88}", "", "")),
            (Tag::Departures, u64::MAX.to_string()),
            (Tag::Replica, format!("{0:x}.{0}", u64::MAX)),
            (Tag::Name, "x".repeat(sinew_wire::MAX_NAME)),
            (Tag::Realm, peer.to_string()),
            (Tag::Router, std::net::Ipv6Addr::from(u128::MAX).to_string()),
            (Tag::Anchors, format!("{peer},{peer}")),
        ] {
            assert!(tag.entry(&value).is_some(), "{tag:?}");
        }
    }

    #[test]
    fn a_value_that_no_record_can_carry_is_named() {
        let mut tags = Tags::default();
        assert!(tags.set(Tag::Nats, Some("x".repeat(MAX_ADDRESS))) && tags.set(Tag::Name, Some("a\n".to_owned())));
        assert!(tags.set_flag(Tag::Joining, true) && !tags.set_flag(Tag::Joining, true));

        assert_eq!(tags.invalid().collect::<Vec<_>>(), [Tag::Name, Tag::Nats]);
        assert_eq!(tags.after(Vec::new()), ["joining=1"]);
    }
}
