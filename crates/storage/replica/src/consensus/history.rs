//! Compares the applied batches of two replicas.
//!
//! Raft trusts a replica to remember what it has acknowledged. If one forgets without noticing, for example because its
//! whole directory was set back, a majority can commit other batches in place of acknowledged ones. Raft itself would
//! never see that, so each message carries an excerpt of its sender's history.
//!
//! A leader writes one sequence of batches. So it is enough to compare which leader has written which range.

use bytes::{Buf, BufMut};

use super::checkpoint::Summary;
use super::fields::{put_numbers, take_numbers};

/// The most terms in an excerpt. Replicas that differ stop working together, so the difference stays among the last.
const TERMS: usize = 4;

/// The batches of one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Term {
    first: u64,
    number: u64,
    /// See [`Summary::stamps`]. 0 if it is not known.
    stamp: u64,
}

/// The last terms of a log, up to a batch that is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Excerpt {
    pub(super) through: u64,
    /// Oldest first.
    terms: Vec<Term>,
}

impl Excerpt {
    /// Ends at `through`, or at the last applied batch if that is earlier.
    pub(super) fn of(applied: &Summary, through: u64) -> Self {
        let through = through.min(applied.index);
        let terms = &applied.terms[..applied.terms.partition_point(|(first, _)| *first <= through)];
        let term = |&(first, number): &(u64, u64)| {
            let stamp = applied.stamps.get(&number).copied().filter(|_| first < through).unwrap_or(0);
            Term { first, number, stamp }
        };
        Self { through, terms: terms[terms.len().saturating_sub(TERMS)..].iter().map(term).collect() }
    }

    /// The first batch at which another replica's excerpt is known to differ from what is `applied` here.
    pub(super) fn first_difference(&self, applied: &Summary) -> Option<u64> {
        let own = Self::of(applied, self.through);
        // Histories can part only where a term begins.
        let starts = self.terms.iter().chain(&own.terms).map(|term| term.first).filter(|first| *first <= own.through);
        let differs = |index: &u64| {
            self.term_at(*index).zip(own.term_at(*index)).is_some_and(|(theirs, ours)| {
                let other_leader = theirs.stamp != ours.stamp && theirs.stamp != 0 && ours.stamp != 0;
                (theirs.first, theirs.number) != (ours.first, ours.number) || other_leader
            })
        };
        starts.filter(differs).min()
    }

    fn term_at(&self, index: u64) -> Option<&Term> {
        self.terms.iter().rfind(|term| term.first <= index)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.through);
        out.put_u8(self.terms.len() as u8);
        self.terms.iter().for_each(|term| put_numbers(&[term.first, term.number, term.stamp], out));
    }

    pub(super) fn decode(bytes: &mut impl Buf) -> Option<Self> {
        let (through, count) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u8().ok()?);
        let term = |_| take_numbers(bytes).map(|[first, number, stamp]| Term { first, number, stamp });
        Some(Self { through, terms: (0..count).map(term).collect::<Option<_>>()? })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use sinew_store::{Kind, Record};

    use super::*;
    use crate::consensus::members::Members;

    /// A log with these terms, each given by its number, its batches and the time at which it began.
    fn log(terms: &[(u64, u64, u64)]) -> Summary {
        let mut summary = Summary::new(Members::default());
        for &(term, batches, began) in terms {
            for time in [0].into_iter().chain(began..).take(batches as usize) {
                let index = summary.index + 1;
                summary.apply(&Record { kind: Kind::Data, index, term, time, base: 0, data: Bytes::new() }).unwrap();
            }
        }
        summary
    }

    /// What each side finds, once it knows how far the other one is.
    fn compare(a: &Summary, b: &Summary) -> [Option<u64>; 2] {
        [(a, b), (b, a)].map(|(sender, receiver)| Excerpt::of(sender, receiver.index).first_difference(receiver))
    }

    #[test]
    fn a_replica_that_is_only_behind_does_not_differ() {
        let terms: Vec<_> = (1..10).map(|term| (term, 3, term * 100)).collect();
        for (known, batches) in (0..terms.len()).flat_map(|known| (0..=3).map(move |batches| (known, batches))) {
            let behind = log(&[&terms[..known], &[(terms[known].0, batches, terms[known].2)]].concat());
            assert_eq!(compare(&log(&terms), &behind), [None; 2]);
            assert_eq!(Excerpt::of(&log(&terms), u64::MAX).first_difference(&behind), None);
        }
    }

    #[test]
    fn overwritten_batches_are_found() {
        assert_eq!(compare(&log(&[(2, 20, 100)]), &log(&[(2, 10, 100), (3, 1, 200)])), [Some(11); 2]);
        assert_eq!(compare(&log(&[(2, 20, 100)]), &log(&[(2, 10, 100), (3, 50, 200), (4, 9, 300)])), [Some(11); 2]);
    }

    #[test]
    fn two_leaders_of_one_term_are_told_apart() {
        let (a, mut b) = (log(&[(2, 5, 100), (3, 5, 200)]), log(&[(2, 5, 100), (3, 9, 300)]));
        assert_eq!(compare(&a, &b), [Some(6); 2]);
        // As after loading a state file of format 1.0.
        b.stamps.clear();
        assert_eq!(compare(&a, &b), [None; 2]);
    }
}
