//! What nodes ask each other about services: one request, one reply, over a link or the overlay.
//!
//! Both authenticate the answering node, and a node answers only for its own clients. Answers therefore need no
//! signature, and the receiver sets each instance's `node` to the sender.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_search::Shortlist;
use sinew_topic::Pattern;
use sinew_wire::find::check_question;
use sinew_wire::view::check_login;
use sinew_wire::{DecodeError, PeerId, Procedure, ProviderHealth, ServiceInstance, codec, rollout};

use crate::find::facts::Departure;
use crate::find::listing::{Extra, RemoteInstance, Version};
use crate::find::provider::Provider;
use crate::leases::check_name;

/// Largest question, in bytes.
pub(crate) const MAX_QUESTION: usize = 16 << 10;

/// Largest answer, in bytes.
pub(crate) const MAX_ANSWER: usize = 64 << 10;

/// Maximum patterns in a [`Search`].
pub(crate) const MAX_PATTERNS: usize = 30;

/// Maximum instances in one answer.
pub(crate) const MAX_INSTANCES: usize = 256;

/// Maximum departures in one answer. Gossip brings all of them, only later.
pub(crate) const MAX_DEPARTURES: usize = 128;

/// Maximum names in a [`Question::Changed`]. So many of the longest fit into a question.
pub(crate) const MAX_CHANGED: usize = MAX_QUESTION / (sinew_topic::MAX_NAME_BYTES + 8) - 1;

/// Maximum unreachable nodes in one answer.
pub(crate) const MAX_ABSENT: usize = 512;

/// An answer with a longer time to live is invalid. By default, leases last an hour at most.
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// A request to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Not used any more. Variants are encoded by their index.
    Unused0,
    /// Asks for the node's best matches.
    Search(Search),
    /// Not used any more.
    Unused2,
    /// Not used any more.
    Unused3,
    /// Asks which nodes are unreachable, and what they provided.
    Absent,
    /// Asks for one page of a service's instances.
    Listing {
        /// The service.
        name: String,
        /// Index of the first instance.
        start: u32,
        /// Maximum instances to return.
        max: u32,
    },
    /// A notice that instances of the sender have new metadata.
    Changed {
        /// The services.
        names: Vec<String>,
    },
}

/// What a search looks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Search {
    pub(crate) question: String,
    /// The patterns that the client may call, so that other services cannot crowd them out of the answer.
    pub(crate) within: Vec<String>,
}

/// Answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// Not used any more. Variants are encoded by their index.
    Unused0,
    /// The answer to [`Question::Search`].
    Shortlist(Box<Shortlist>),
    /// The answer to [`Question::Absent`].
    Absent(Vec<Absent>),
    /// Not used any more.
    Unused3,
    /// The answer to [`Question::Listing`].
    Listing {
        /// The service.
        name: String,
        /// Region label of the node.
        region: String,
        /// The instances.
        instances: Vec<(Detail, Extra, Version)>,
        /// Whether more follow.
        more: bool,
        /// The latest departures from the service, with their ages in milliseconds.
        departures: Vec<(Departure, u32)>,
    },
    /// The answer to [`Question::Changed`].
    Noted,
}

/// An unreachable node, with the services that it had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absent {
    pub(crate) node: PeerId,
    /// `None` if they are too many to list.
    pub(crate) services: Option<BTreeSet<String>>,
    /// How long it has been unreachable, in milliseconds.
    pub(crate) age_ms: u32,
}

/// One instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Detail {
    /// The client that provides it.
    pub(crate) provider: PeerId,
    /// The client's instance number.
    pub(crate) instance: u64,
    /// As announced.
    pub(crate) metadata: Vec<(String, String)>,
    /// Remaining time to live, in milliseconds.
    pub(crate) ttl_ms: u64,
    /// Set if the instance accepts calls.
    pub(crate) callable: Option<Callable>,
}

/// The details needed to call an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Callable {
    /// The node's number for it.
    pub(crate) id: u64,
    /// Its call settings.
    pub(crate) procedure: Procedure,
    /// The health that it reports.
    pub(crate) health: ProviderHealth,
}

impl Detail {
    /// Combines the details with the fields that the whole answer shares.
    fn into_remote(self, extra: Extra, name: &str, node: PeerId, region: &Arc<str>) -> RemoteInstance {
        let Self { provider, instance, metadata, ttl_ms, callable } = self;
        let callable = callable.map(|Callable { id, procedure, health }| Provider {
            node,
            id,
            provider,
            instance,
            version: extra.version.number,
            region: Arc::clone(region),
            procedure: Arc::new(procedure),
            health,
            release: rollout::version_of(&metadata).map(Arc::from),
            weight: rollout::weight_of(&metadata),
        });
        let (name, region) = (name.to_owned(), region.as_ref().to_owned());
        RemoteInstance {
            instance: ServiceInstance { name, node, provider, instance, metadata, ttl_ms, region },
            callable,
            extra,
        }
    }
}

/// Why an answer is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InvalidAnswer {
    TooLarge,
    Undecodable,
    OtherName,
    TooMany,
    Texts,
    Ttl,
}

impl From<DecodeError> for InvalidAnswer {
    fn from(_: DecodeError) -> Self {
        Self::Undecodable
    }
}

impl Question {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    /// Decodes untrusted input, checking its size and its texts.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        if body.len() > MAX_QUESTION {
            return None;
        }
        let question: Self = codec::decode(body).ok()?;
        let is_valid = match &question {
            Self::Listing { name, .. } => check_name(name).is_ok(),
            Self::Absent => true,
            Self::Changed { names } => names.len() <= MAX_CHANGED && names.iter().all(|name| check_name(name).is_ok()),
            Self::Unused0 | Self::Unused2 | Self::Unused3 => false,
            Self::Search(Search { question, within }) => {
                check_question(question).is_ok()
                    && within.len() <= MAX_PATTERNS
                    && within.iter().all(|pattern| Pattern::parse(pattern).is_ok())
            }
        };
        is_valid.then_some(question)
    }
}

/// A validated page of one node's instances.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) instances: Vec<RemoteInstance>,
    pub(crate) more: bool,
    pub(crate) departures: Vec<(Departure, u32)>,
}

impl Answer {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    /// Decodes the untrusted answer to [`Question::Absent`]. Its names are only compared, and never shown.
    pub(crate) fn decode_absent(body: &[u8]) -> Result<Vec<Absent>, InvalidAnswer> {
        if body.len() > MAX_ANSWER {
            return Err(InvalidAnswer::TooLarge);
        }
        match codec::decode(body)? {
            Self::Absent(absent) if absent.len() <= MAX_ABSENT => Ok(absent),
            Self::Absent(_) => Err(InvalidAnswer::TooMany),
            _ => Err(InvalidAnswer::Undecodable),
        }
    }

    /// Decodes the untrusted answer to a search. Its texts are checked when it is merged.
    pub(crate) fn decode_shortlist(body: &[u8]) -> Result<Shortlist, InvalidAnswer> {
        if body.len() > MAX_ANSWER {
            return Err(InvalidAnswer::TooLarge);
        }
        let Self::Shortlist(shortlist) = codec::decode(body)? else { return Err(InvalidAnswer::Undecodable) };
        Ok(*shortlist)
    }

    /// Decodes the untrusted answer of `node` to a question for up to `max` instances of `asked`.
    pub(crate) fn decode(body: &[u8], node: PeerId, asked: &str, max: usize) -> Result<Page, InvalidAnswer> {
        if body.len() > MAX_ANSWER {
            return Err(InvalidAnswer::TooLarge);
        }
        let Self::Listing { name, region, instances, more, departures } = codec::decode(body)? else {
            return Err(InvalidAnswer::Undecodable);
        };
        if name != asked {
            return Err(InvalidAnswer::OtherName);
        }
        if instances.len() > max || departures.len() > MAX_DEPARTURES {
            return Err(InvalidAnswer::TooMany);
        }
        let is_invalid = |(detail, extra, _): &(Detail, Extra, Version)| {
            detail.callable.as_ref().is_some_and(|it| it.procedure.validate().is_err())
                || extra.login.as_deref().is_some_and(|login| check_login(login).is_err())
        };
        if instances.iter().any(is_invalid) {
            return Err(InvalidAnswer::Texts);
        }
        let region: Arc<str> = region.into();
        let remote = |(detail, extra, version): (Detail, _, _)| {
            detail.into_remote(Extra { version, ..extra }, &name, node, &region)
        };
        let instances: Vec<_> = instances.into_iter().map(remote).collect();
        if instances.iter().any(|remote| remote.instance.validate().is_err()) {
            return Err(InvalidAnswer::Texts);
        }
        if instances.iter().any(|remote| Duration::from_millis(remote.instance.ttl_ms) > MAX_TTL) {
            return Err(InvalidAnswer::Ttl);
        }
        Ok(Page { instances, more, departures })
    }
}

/// The key of a service in the DHT.
pub(crate) fn dht_key(realm: &str, name: &str) -> [u8; 32] {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    hash.update(b"sinew service\0");
    hash.update(realm.as_bytes());
    // A safe separator, since realm names contain no control characters.
    hash.update(b"\0");
    hash.update(name.as_bytes());
    let mut key = [0; 32];
    key.copy_from_slice(hash.finish().as_ref());
    key
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sinew_wire::CachePolicy;

    use super::*;

    fn node(n: u8) -> PeerId {
        PeerId::from_public_key([n; 32])
    }

    fn detail(n: u8) -> Detail {
        let metadata = vec![("k".to_owned(), "v".to_owned())];
        let procedure = Procedure { concurrency: 7, ..Procedure::default() };
        let callable = Some(Callable { id: 5, procedure, health: ProviderHealth::Degraded });
        Detail { provider: node(n), instance: u64::from(n), metadata, ttl_ms: 1_000, callable }
    }

    fn answer(name: &str, instances: Vec<Detail>) -> Answer {
        let extra = Extra { number: 1, login: None, age_ms: 0, version: Version::default() };
        let instances = instances.into_iter().map(|detail| (detail, extra.clone(), extra.version)).collect();
        Answer::Listing {
            name: name.to_owned(),
            region: "eu".to_owned(),
            instances,
            more: true,
            departures: Vec::new(),
        }
    }

    fn read(answer: &Answer, max: usize) -> Result<Page, InvalidAnswer> {
        Answer::decode(&answer.encode(), node(9), "a.b", max)
    }

    #[test]
    fn instances_are_attributed_to_the_answering_node() {
        let page = read(&answer("a.b", vec![detail(1), detail(2)]), 2).expect("is good");
        assert!(page.more);
        assert_eq!(
            page.instances.iter().map(|i| (i.instance.node, i.instance.provider)).collect::<Vec<_>>(),
            [(node(9), node(1)), (node(9), node(2)),]
        );
    }

    #[test]
    fn invalid_answers_are_rejected() {
        assert_eq!(read(&answer("a.c", vec![detail(1)]), 1), Err(InvalidAnswer::OtherName));
        assert_eq!(read(&answer("a.b", vec![detail(1), detail(2)]), 1), Err(InvalidAnswer::TooMany));
        let forever = Detail { ttl_ms: u64::MAX, ..detail(1) };
        assert_eq!(read(&answer("a.b", vec![forever]), 1), Err(InvalidAnswer::Ttl));
        let escape = Detail { metadata: vec![("k".into(), "\u{1b}[2J".into())], ..detail(1) };
        assert_eq!(read(&answer("a.b", vec![escape]), 1), Err(InvalidAnswer::Texts));
        let many = Detail { metadata: vec![("k".into(), String::new()); 17], ..detail(1) };
        assert_eq!(read(&answer("a.b", vec![many]), 1), Err(InvalidAnswer::Texts));
        let cache = CachePolicy { vary: vec![String::new()], ..CachePolicy::default() };
        let procedure = Procedure { cache: Some(cache), ..Procedure::default() };
        let vary = Callable { id: 1, procedure, health: ProviderHealth::Good };
        assert_eq!(
            read(&answer("a.b", vec![Detail { callable: Some(vary), ..detail(1) }]), 1),
            Err(InvalidAnswer::Texts)
        );
        let large = Detail { metadata: vec![("k".into(), "v".repeat(4_096))], ..detail(1) };
        assert_eq!(read(&answer("a.b", vec![large]), 1), Err(InvalidAnswer::Texts));
        assert_eq!(Answer::decode(&[0; MAX_ANSWER + 1], node(9), "a.b", 1), Err(InvalidAnswer::TooLarge));
        assert_eq!(Answer::decode(b"", node(9), "a.b", 1), Err(InvalidAnswer::Undecodable));
        // A length that claims more than there is.
        let mut lying = answer("a.b", vec![detail(1)]).encode().to_vec();
        lying[4..12].copy_from_slice(&u64::MAX.to_le_bytes());
        assert_eq!(Answer::decode(&lying, node(9), "a.b", 1), Err(InvalidAnswer::Undecodable));
    }

    #[test]
    fn invalid_questions_are_rejected() {
        let question = |name: &str| Question::Listing { name: name.to_owned(), start: 0, max: 1 };
        assert_eq!(Question::decode(&question("a.b").encode()), Some(question("a.b")));
        for name in ["", "a.*", "$sys", "a b", &"a".repeat(513), &"a".repeat(5_000)] {
            assert_eq!(Question::decode(&question(name).encode()), None, "{name}");
        }
        assert_eq!(Question::decode(&[0xff; 20]), None);
    }

    #[test]
    fn a_search_has_a_fixed_layout() {
        let search = Question::Search(Search { question: "a".into(), within: vec![">".into()] });
        let one = 1_u64.to_le_bytes();
        assert_eq!(search.encode(), [&[1, 0, 0, 0][..], &one, b"a", &one, &one, b">"].concat());
        assert_eq!(Answer::Shortlist(Box::default()).encode(), [&[1, 0, 0, 0][..], &[0; 34 * 4 + 8]].concat());
        let largest =
            Question::Search(Search { question: "a".repeat(512), within: vec!["a".repeat(512); MAX_PATTERNS] });
        assert_eq!(Question::decode(&largest.encode()), Some(largest));
    }

    #[test]
    fn the_variants_keep_their_numbers() {
        let listing = Question::Listing { name: "a".into(), start: 0, max: 1 };
        let encoded = [
            Question::Absent.encode(),
            listing.encode(),
            Answer::Absent(Vec::new()).encode(),
            answer("a", Vec::new()).encode(),
        ];
        assert_eq!(encoded.map(|bytes| bytes[0]), [4, 5, 2, 4]);
    }

    #[test]
    fn keys_differ_by_realm_and_name() {
        let keys = [dht_key("a", "b"), dht_key("ab", ""), dht_key("", "ab"), dht_key("b", "a"), dht_key("a", "b.c")];
        for (n, key) in keys.iter().enumerate() {
            assert!(!keys[..n].contains(key));
        }
        assert_eq!(dht_key("default", "echo"), dht_key("default", "echo"));
    }

    proptest! {
        #[test]
        fn garbage_never_panics(body in prop::collection::vec(any::<u8>(), 0..600)) {
            let _ = Question::decode(&body);
            let _ = Answer::decode(&body, node(1), "a", 64);
        }

        #[test]
        fn a_damaged_answer_never_panics(at in 0..200_usize, byte in any::<u8>()) {
            let mut body = answer("a.b", vec![detail(1), detail(2)]).encode().to_vec();
            let at = at % body.len();
            body[at] = byte;
            let _ = Answer::decode(&body, node(1), "a.b", 2);
        }
    }
}
