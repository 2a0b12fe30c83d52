use std::time::Duration;

use proptest::prelude::*;
use sinew_mqtt::names::{self, Filter};
use sinew_topic::{Pattern, validate_topic};

fn to_sinew(topic: &str) -> String {
    let mut name = String::new();
    names::to_sinew(topic, &mut name);
    name
}

fn to_mqtt(name: &str) -> (String, bool) {
    let mut topic = String::new();
    let is_exact = names::to_mqtt(name, &mut topic);
    (topic, is_exact)
}

#[test]
fn names_are_as_documented() {
    let names = ["a/b/c", "/a", "a//b", "a/", "spBv1.0/x", "Living Room/x*"].map(to_sinew);
    assert_eq!(names, ["a.b.c", "/.a", "a./.b", "a./", "spBv1//0.x", "Living/20Room.x/2a"]);
    assert_eq!(["a/b.c+#", "a/00", "/"].map(|name| to_mqtt(name).0), ["a%2Fb/c%2B%23", "a%2F00", "%2F"]);
}

#[test]
fn prefixes_give_the_group_and_the_interval() {
    let (shared, thinned) = (Filter::parse("$share/g/a/+").unwrap(), Filter::parse("$every/1s/a/#").unwrap());
    assert_eq!((shared.group, shared.pattern.as_str()), (Some("g"), "a.*"));
    assert_eq!((thinned.every, thinned.pattern.as_str()), (Duration::from_secs(1), "a.>"));
    for invalid in ["", "a/#/b", "a+", "$share/g", "$share//a", "$share/+/a", "$every/often/a", "$every/1s/"] {
        assert!(Filter::parse(invalid).is_err(), "{invalid}");
    }
}

fn matches_in_mqtt(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    let mut fixed = filter.split('/').take_while(|wanted| *wanted != "#");
    fixed.all(|wanted| levels.next().is_some_and(|level| wanted == "+" || wanted == level))
        && (filter.ends_with('#') || levels.next().is_none())
}

proptest! {
    #[test]
    fn every_topic_comes_back_unchanged(topic in "[a204$/. *>%ü\u{a0}\u{2003}]{1,16}") {
        let name = to_sinew(&topic);
        prop_assert_eq!(validate_topic(&name), Ok(()));
        prop_assert_eq!(to_mqtt(&name), (topic, true));
    }

    #[test]
    fn every_name_gives_a_legal_topic(name in "(/|/2a|/2A|/0a|/c2|/a0|a\\.a|[+#ü\u{ffff}]){1,6}") {
        let (topic, is_exact) = to_mqtt(&name);
        let is_legal = !topic.is_empty() && !topic.contains(['+', '#', '\n', '\u{ffff}']);
        prop_assert!(is_legal);
        prop_assert_eq!(to_sinew(&topic) == name, is_exact);
    }

    #[test]
    fn patterns_match_what_the_filter_matches(text in "([.*+]?/){0,2}[.*+#]", topic in "([.*]?/){0,2}[.*/]") {
        let (filter, name) = (Filter::parse(&text).unwrap(), to_sinew(&topic));
        let patterns = filter.parent().into_iter().chain([filter.pattern.as_str()]);
        let matches = patterns.filter(|pattern| Pattern::parse(pattern).unwrap().matches(&name)).count();
        prop_assert_eq!(matches, usize::from(matches_in_mqtt(&text, &topic)));
    }
}
