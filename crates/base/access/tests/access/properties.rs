//! Rules that hold for all inputs.

use std::sync::LazyLock;

use proptest::prelude::*;
use sinew_access::*;
use sinew_topic::Pattern;

use crate::size::size;
use crate::support::*;

const PATTERN: &str = r"([ab$*]\.){0,2}[ab$*>]";

/// All topics over one more token and one more level than the patterns use, which is enough for any counterexample.
static TOPICS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let topic =
        |length, n: usize| (0..length).map(|i| ["a", "b", "$", "c"][(n >> (2 * i)) & 3]).collect::<Vec<_>>().join(".");
    (1..=4_usize).flat_map(|length| (0..1 << (2 * length)).map(move |n| topic(length, n))).collect()
});

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(375, 3000)))]

    #[test]
    fn covers_and_overlaps_agree_with_matching(a in PATTERN, b in PATTERN) {
        let (a, b) = (Pattern::parse(&a)?, Pattern::parse(&b)?);
        let shared: Vec<_> = TOPICS.iter().filter(|topic| b.matches(topic)).map(|topic| a.matches(topic)).collect();
        prop_assert_eq!((covers(&a, &b), overlaps(&a, &b)), (!shared.contains(&false), shared.contains(&true)));
    }

    #[test]
    fn no_decoder_panics_or_accepts_a_forgery(
        place: [u8; 3],
        length in prop_oneof![0..2_u8, any::<u8>()],
        insert in r"[ -~\n\r\x00]{0,2}|[0-9]{1,22}|.{0,40}",
    ) {
        crate::decoders::exercise(&[&place[..], &[length], insert.as_bytes()].concat());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn an_unfiltered_subscription_matches_only_allowed_topics(deny in PATTERN, wanted in PATTERN) {
        let node = node(&format!("roles.local = {{ subscribe = ['*.>'], deny.subscribe = ['{deny}'] }}"));
        let (client, wanted) = (admit(&node, 1, Origin::Loopback)?, Pattern::parse(&wanted)?);
        // A deny also holds for the escape of a leading `$`.
        let escaped = TOPICS.iter().filter_map(|topic| Some(format!("~24~{}", topic.strip_prefix('$')?)));
        let mut topics = TOPICS.iter().cloned().chain(escaped);
        let safe = topics.all(|topic| !wanted.matches(&topic) || client.may(Verb::Subscribe, &topic));
        prop_assert_eq!(client.needs_filter(&wanted), !safe);
        prop_assert_eq!(client.check_subscription(&wanted, true).allowed, safe);
    }

    #[test]
    fn permissions_that_include_others_allow_all_their_topics(patterns in [[PATTERN; 2]; 2]) {
        let [old, new] = patterns.map(|[allow, deny]| {
            let node = node(&format!("roles.local = {{ publish = ['{allow}'], deny.publish = ['{deny}'] }}"));
            admit(&node, 1, Origin::Loopback).unwrap()
        });
        let keeps_all = TOPICS.iter().all(|topic| new.may(Verb::Publish, topic) || !old.may(Verb::Publish, topic));
        prop_assert!(old.includes(&old) && (keeps_all || !new.includes(&old)));
    }

    #[test]
    fn a_pattern_cannot_inject_toml(pattern in r#"[a"'\\#,=\[\]é]{1,12}"#) {
        let rules = Rules::default().allow(Verb::Call, &pattern)?;
        let list: List = List::new(&realm()).role(&name("r"), &rules)?.to_string().parse()?;
        prop_assert_eq!(list.get("roles.r").unwrap().1, &Entry::Role(name("r"), rules, false));
    }
}
