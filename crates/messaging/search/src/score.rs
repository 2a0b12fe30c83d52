//! The BM25 formula and the counts that it needs.

use serde::{Deserialize, Serialize};

use crate::question::{MAX_WORDS, Question};
use crate::words::for_each_word;

/// Each repetition of a word adds less to the score. The higher this value, the more slowly the score levels off.
const K1: f64 = 1.2;

/// How strongly a long text lowers the score.
const B: f64 = 0.75;

/// A word of the name counts this many times.
const NAME_WEIGHT: u8 = 2;

/// The word counts of one service.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    length: u32,
    /// Occurrences of each word of the question.
    occurrences: [u8; MAX_WORDS],
}

impl Counts {
    pub(crate) fn of(question: &Question, name: &str, about: &str, buffer: &mut String) -> Self {
        let mut counts = Self::default();
        for (text, weight) in [(name, NAME_WEIGHT), (about, 1)] {
            for_each_word(text, buffer, &mut |word| {
                counts.length += u32::from(weight);
                if let Some(index) = question.words.iter().position(|wanted| wanted == word) {
                    counts.occurrences[index] = counts.occurrences[index].saturating_add(weight);
                }
            });
        }
        counts
    }

    /// How many words of the question the service has.
    pub(crate) fn shared_words(&self) -> usize {
        self.occurrences.iter().filter(|count| **count > 0).count()
    }
}

/// The word counts of a set of services. Sums saturate, because other nodes supply some of the counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    services: u32,
    length: u32,
    /// For each word of the question, the number of services that have it.
    with_word: [u32; MAX_WORDS],
}

impl Totals {
    pub(crate) fn add(&mut self, counts: &Counts) {
        let with_word = counts.occurrences.map(|count| u32::from(count > 0));
        self.merge(&Self { services: 1, length: counts.length, with_word });
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.services = self.services.saturating_add(other.services);
        self.length = self.length.saturating_add(other.length);
        for (sum, count) in self.with_word.iter_mut().zip(other.with_word) {
            *sum = sum.saturating_add(count);
        }
    }
}

/// Scores services against one question.
pub(crate) struct Scorer {
    /// Each word's share of the best possible score.
    weights: Vec<f64>,
    mean_length: f64,
}

impl Scorer {
    pub(crate) fn new(question: &Question, totals: &Totals) -> Self {
        let services = f64::from(totals.services.max(1));
        // If a word occurs in no service, it gets the highest weight, and so lowers every fit.
        let rarity = |with_word: &u32| ((services + 1.0) / (f64::from(*with_word).clamp(1.0, services) + 0.5)).ln();
        let rarities = totals.with_word.iter().take(question.words.len()).map(rarity);
        let sum: f64 = rarities.clone().sum();
        Self {
            weights: rarities.map(|rarity| rarity / sum).collect(),
            mean_length: f64::from(totals.length.max(1)) / services,
        }
    }

    /// The score divided by the best possible one: 0 to 1.
    pub(crate) fn fit(&self, counts: &Counts) -> f64 {
        let damping = K1 * (1.0 - B + B * f64::from(counts.length) / self.mean_length);
        let words = self.weights.iter().zip(counts.occurrences.map(f64::from));
        words.map(|(weight, count)| weight * count / (count + damping)).sum()
    }
}
