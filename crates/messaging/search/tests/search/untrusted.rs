//! The check that the fuzz target `search` and a property test share.

use sinew_search::{Question, Ranking};
use sinew_wire::codec;
use sinew_wire::find::{FoundRow, MAX_FOUND, PERFECT_FIT};

/// Uses `bytes` as a question and as another node's shortlist. The results must be valid and sorted.
pub(crate) fn check(bytes: &[u8]) {
    let question = Question::new(&String::from_utf8_lossy(bytes));
    let mut ranking = Ranking::new(&question);
    ranking.add("parcels.label", Vec::new());
    let _invalid = codec::decode(bytes).and_then(|shortlist| ranking.merge(shortlist, |_| true));
    let rows = ranking.results(|_| 1);
    assert_eq!(FoundRow::validate_all(&rows, MAX_FOUND), Ok(()));
    assert!(rows.is_sorted_by(|a, b| a.fit >= b.fit) && rows.iter().all(|row| row.fit <= PERFECT_FIT));
}
