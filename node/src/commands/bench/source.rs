//! The topics and payloads of one publisher.

use std::cell::RefCell;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use sinew_client::{Client, PublishError, Publisher};

use super::payload::{self, HEAD};
use crate::cli::BenchPublish;

/// A prime above any number of topics. Multiplying by it shuffles them, because a sorted order would flatter an index.
const SHUFFLE: u64 = 2_654_435_761;

pub(super) struct Source {
    /// Never empty.
    topics: Vec<Publisher>,
    noise: Option<RefCell<SmallRng>>,
}

impl Source {
    /// The source of the publisher with this index.
    pub(super) fn new(bench: &BenchPublish, client: &Client, index: u64) -> Result<Self, PublishError> {
        let topics = match bench.topics {
            None => vec![client.publisher(&bench.topic)?],
            Some(topics) => {
                let width = (topics - 1).to_string().len();
                let name = |number: u64| format!("{}.{:0width$}", bench.topic, number * SHUFFLE % topics);
                let own = (index % topics..topics).step_by(bench.publishers as usize);
                own.map(|number| client.publisher(name(number))).collect::<Result<_, _>>()?
            }
        };

        let noise = bench.random.then(|| RefCell::new(SmallRng::seed_from_u64(rand::random())));
        Ok(Self { topics, noise })
    }

    /// Where its message with this number goes.
    #[inline]
    pub(super) fn topic(&self, number: u64) -> &Publisher {
        &self.topics[number as usize % self.topics.len()]
    }

    /// Turns a buffer into the payload of its message with this number.
    #[inline]
    pub(super) fn write(&self, payload: &mut [u8], sent_ns: u64, number: u64) {
        payload::write(payload, sent_ns, number);
        if let Some(noise) = &self.noise {
            noise.borrow_mut().fill_bytes(&mut payload[HEAD..]);
        }
    }
}
