//! Random stories.

use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::{play_if_asked, play_seeds, run, scripted};
use crate::size::size;
use crate::story;

/// These seeds have small realms, and stories without a known fault. The first has a store.
const QUICK: &[u64] = &[72, 27];
const FULL: &[u64] = &[72, 27, 10, 40, 44, 51, 53];

#[test]
fn random_stories_keep_the_rules() {
    play_seeds(size(QUICK, FULL).iter().copied(), story::play);
}

#[test]
fn a_seed_gives_the_same_trace_in_a_second_process() {
    play_if_asked(story::play);

    let first = run(QUICK[0]);
    assert!(first.trace.contains("trace"), "{first:?}");
    assert_eq!(first, run(QUICK[0]));
}

#[test]
#[ignore = "slow"]
fn twenty_four_nodes_with_light_traffic_keep_the_rules_for_ten_minutes() {
    scripted(|| {
        let mut realm = Realm::running(Plan { has_light_traffic: true, ..Plan::local(24) });
        realm.wait(480);
        realm.finish();
    });
}
