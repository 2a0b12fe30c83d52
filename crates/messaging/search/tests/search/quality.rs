//! Measures how often the expected service is found. `SINEW_SEARCH_DATA` names a directory with other data.

use std::path::PathBuf;

use sinew_search::MIN_FIT;

use crate::rules::find;

/// The expected name of a question that no service answers.
const NONE: &str = "-";

fn table(file: &str) -> Vec<(String, String)> {
    let dir = std::env::var_os("SINEW_SEARCH_DATA").map_or_else(|| "tests/data".into(), PathBuf::from);
    let text = std::fs::read_to_string(dir.join(file)).expect(file);
    text.lines().filter_map(|line| line.split_once('\t')).map(|(name, text)| (name.into(), text.into())).collect()
}

#[test]
fn the_expected_service_is_usually_among_the_first_five() {
    let services = table("services.tsv");
    let services: Vec<_> = services.iter().map(|(name, about)| (name.as_str(), about.as_str())).collect();
    // The place and fit of the expected service, and the best fit where none is expected.
    let (mut answerable, mut unanswerable) = (Vec::new(), Vec::new());
    for (expected, question) in table("questions.tsv") {
        let rows = find(&services, &question);
        match expected.as_str() {
            NONE => unanswerable.push(rows.first().map(|row| row.fit())),
            _ => answerable.push(rows.iter().position(|row| row.name == expected).map(|at| (at, rows[at].fit()))),
        }
    }
    let among = |first: usize, least: f64| {
        answerable.iter().flatten().filter(|(at, fit)| *at < first && *fit >= least).count() as f64
            / answerable.len() as f64
    };
    // The first line counts all results. The others show the effect of a higher minimum.
    for least in [0.0].into_iter().chain((1..40).map(|step| MIN_FIT + f64::from(step) * 0.005)) {
        let [one, five, ten] = [1, 5, 10].map(|first| among(first, least));
        let (wrong, all) = (unanswerable.iter().filter(|fit| **fit >= Some(least)).count(), unanswerable.len());
        println!("fit {least:.3}: first {one:.3}, top 5 {five:.3}, top 10 {ten:.3}, false results {wrong} of {all}");
    }
    assert!(among(5, MIN_FIT) >= 0.6);
}
