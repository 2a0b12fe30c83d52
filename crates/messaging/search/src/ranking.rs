use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use serde::{Deserialize, Serialize};
use sinew_wire::DecodeError;
use sinew_wire::find::{FoundRow, MAX_FOUND, PERFECT_FIT};

use crate::about::about;
use crate::question::Question;
use crate::score::{Counts, Scorer, Totals};

/// A service's *fit* is its score divided by the best possible score. Services with a lower fit than this are left out,
/// unless they have half of the question's words. `docs/internals/search.md` says how the value was chosen.
pub const MIN_FIT: f64 = 0.025;

/// Maximum rows of a shortlist. It exceeds [`MAX_FOUND`], because a service may rank higher after the merge than on its
/// own node: rare words score more, and a word that is common on one node may be rare in the realm.
const MAX_SHORTLIST: usize = 64;

/// Maximum encoded size of a shortlist's rows.
const MAX_SHORTLIST_BYTES: usize = 63 << 10;

/// Collects the services that match a question, and sorts them by fit.
#[derive(Debug)]
pub struct Ranking<'a> {
    question: &'a Question,
    candidates: HashMap<String, Candidate<'a>>,
    /// The services that are not candidates.
    others: Totals,
    buffer: String,
}

#[derive(Debug)]
struct Candidate<'a> {
    metadata: Cow<'a, [(String, String)]>,
    counts: Counts,
}

/// One node's best matches for a question, and the word counts of its other services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortlist {
    others: Totals,
    rows: Vec<FoundRow>,
}

impl<'a> Ranking<'a> {
    /// A ranking without services.
    pub fn new(question: &'a Question) -> Self {
        Self { question, candidates: HashMap::new(), others: Totals::default(), buffer: String::new() }
    }

    /// Adds a service. If a name is added twice, the description that shares more words with the question is kept.
    pub fn add(&mut self, name: &str, metadata: impl Into<Cow<'a, [(String, String)]>>) {
        self.add_instances(name, [metadata]);
    }

    /// Adds a service with the metadata of the instance that matches best. Does nothing if there are no instances.
    pub fn add_instances<M>(&mut self, name: &str, instances: impl IntoIterator<Item = M>)
    where
        M: Into<Cow<'a, [(String, String)]>>,
    {
        self.add_best(name, &mut instances.into_iter().map(M::into));
    }

    /// Not generic, so that the binary has only one copy of this function.
    fn add_best(&mut self, name: &str, instances: &mut dyn Iterator<Item = Cow<'a, [(String, String)]>>) {
        let variants = instances.map(|metadata| {
            let counts = Counts::of(self.question, name, about(&metadata), &mut self.buffer);
            Candidate { metadata, counts }
        });
        let Some(candidate) = variants.max_by(|a, b| a.preference().cmp(&b.preference())) else { return };
        if candidate.counts.shared_words() == 0 && !self.question.names(name) {
            return self.others.add(&candidate.counts);
        }
        if self.candidates.get(name).is_none_or(|known| known.preference() < candidate.preference()) {
            self.candidates.insert(name.to_owned(), candidate);
        }
    }

    /// Adds the services of an untrusted shortlist whose names `keep` accepts.
    ///
    /// # Errors
    /// The shortlist has too many rows, or an invalid text. The ranking is unchanged.
    pub fn merge(&mut self, shortlist: Shortlist, keep: impl Fn(&str) -> bool) -> Result<(), DecodeError> {
        FoundRow::validate_all(&shortlist.rows, MAX_SHORTLIST)?;
        self.others.merge(&shortlist.others);
        for row in shortlist.rows.into_iter().filter(|row| keep(&row.name)) {
            self.add(&row.name, row.metadata);
        }
        Ok(())
    }

    /// The best matches, to be merged with those of other nodes. Encodes to less than 64 KiB.
    pub fn shortlist(&self) -> Shortlist {
        let mut shortlist = Shortlist { others: self.others.clone(), rows: Vec::new() };
        let mut bytes = 0;
        for (row, candidate) in self.best_first() {
            bytes += candidate.encoded_len(&row.name);
            if shortlist.rows.len() < MAX_SHORTLIST && bytes <= MAX_SHORTLIST_BYTES {
                shortlist.rows.push(FoundRow { metadata: candidate.metadata.to_vec(), ..row });
            } else {
                shortlist.others.add(&candidate.counts);
            }
        }
        shortlist
    }

    /// Up to [`MAX_FOUND`] services that [fit](MIN_FIT), the best first. `instances` gives their instance counts.
    pub fn results(&self, instances: impl Fn(&str) -> u32) -> Vec<FoundRow> {
        // Also keep services that have half the question's words. Otherwise one unknown word could hide all results:
        // it accounts for most of the best possible score, which pushes every fit below `MIN_FIT`.
        let has_half = |counts: &Counts| counts.shared_words() * 2 >= self.question.words.len();
        let best = self.best_first().filter(|(row, it)| row.fit() >= MIN_FIT || has_half(&it.counts)).take(MAX_FOUND);
        best.map(|(row, candidate)| FoundRow {
            instances: instances(&row.name),
            metadata: candidate.metadata.to_vec(),
            ..row
        })
        .collect()
    }

    /// The candidates by fit and then by name. Their rows have no metadata yet.
    fn best_first(&self) -> impl Iterator<Item = (FoundRow, &Candidate<'a>)> {
        let mut totals = self.others.clone();
        self.candidates.values().for_each(|candidate| totals.add(&candidate.counts));
        let scorer = Scorer::new(self.question, &totals);
        let fit = |name: &str, counts| match self.question.names(name) {
            true => PERFECT_FIT,
            false => (scorer.fit(counts) * f64::from(PERFECT_FIT)) as u16,
        };
        let mut heap: BinaryHeap<_> =
            self.candidates.iter().map(|(name, candidate)| (fit(name, &candidate.counts), Reverse(name))).collect();
        std::iter::from_fn(move || {
            let (fit, Reverse(name)) = heap.pop()?;
            Some((FoundRow { name: name.clone(), fit, instances: 0, metadata: Vec::new() }, self.candidates.get(name)?))
        })
    }
}

impl Candidate<'_> {
    /// Orders the variants of one service, independently of which node answered first.
    fn preference(&self) -> (usize, &str) {
        (self.counts.shared_words(), about(&self.metadata))
    }

    /// An upper bound on the encoded size of its row.
    fn encoded_len(&self, name: &str) -> usize {
        32 + name.len() + self.metadata.iter().map(|(key, value)| 16 + key.len() + value.len()).sum::<usize>()
    }
}
