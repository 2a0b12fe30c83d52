//! Divides the repair of a node before 0.1.6 into portions that a thin link can carry.
//!
//! Such a node writes a whole repair into the buffers of the link, gives up after 20 s, and then begins with the same
//! values again. So this node answers with the sender's own sums for most buckets, and gets only the other buckets.

use sinew_pubsub::Digest;

const BUCKETS: usize = size_of::<Digest>() / size_of::<u64>();

/// By this factor a portion shrinks when its repair has broken off.
const SHRINK: usize = 4;

#[derive(Debug)]
pub(super) struct Portions {
    /// The latest digest of an older node. The older nodes have about the same values.
    theirs: Option<Box<Digest>>,
    first: usize,
    buckets: usize,
}

impl Portions {
    pub(super) const fn new() -> Self {
        Self { theirs: None, first: 0, buckets: BUCKETS }
    }

    pub(super) fn saw(&mut self, theirs: &Digest) {
        self.theirs = Some(Box::new(*theirs));
    }

    /// The digest that asks for the next portion, or `None` if the next repair is a whole one.
    pub(super) fn next(&self, ours: &Digest) -> Option<Digest> {
        let mut digest = **self.theirs.as_ref().filter(|_| self.buckets < BUCKETS)?;
        let portion = self.first..(self.first + self.buckets).min(BUCKETS);

        digest[portion.clone()].copy_from_slice(&ours[portion]);
        Some(digest)
    }

    /// A repair has ended in the middle of its values.
    pub(super) fn broke_off(&mut self) {
        self.buckets = self.buckets.div_ceil(SHRINK);
    }

    /// After the last portion comes a whole repair. That repair is small, and only it proves that nothing is missing.
    pub(super) const fn finished(&mut self, was_whole: bool) {
        self.first += self.buckets;
        if was_whole || self.first >= BUCKETS {
            self.first = 0;
            self.buckets = BUCKETS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_that_gives_up_after_some_buckets_finishes_a_whole_repair_at_last() {
        for capacity in [1, 5, 100, BUCKETS] {
            let theirs: Digest = [[1; 8]; BUCKETS];
            let mut ours: Digest = [[0; 8]; BUCKETS];
            let mut portions = Portions::new();
            portions.saw(&theirs);

            let repairs = (1..=2 * BUCKETS).find(|_| {
                let portion = portions.next(&ours);
                let told = portion.unwrap_or(ours);
                let differing: Vec<_> = (0..BUCKETS).filter(|bucket| told[*bucket] != theirs[*bucket]).collect();

                if differing.len() > capacity {
                    portions.broke_off();
                    return false;
                }

                differing.iter().for_each(|bucket| ours[*bucket] = theirs[*bucket]);
                portions.finished(portion.is_none());
                portion.is_none()
            });

            assert!(
                repairs.is_some_and(|repairs| repairs <= SHRINK * BUCKETS / capacity + 2),
                "{capacity}: {repairs:?}"
            );
            assert_eq!(ours, theirs);
        }
    }
}
