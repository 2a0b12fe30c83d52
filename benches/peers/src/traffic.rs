//! The topics and payloads of `sinew bench pub --topics N --random`.

use clap::Args;

use crate::{MIN_PAYLOAD, PublishOptions};

/// A prime above any number of topics. Multiplying by it shuffles them, because a sorted order would flatter an index.
const SHUFFLE: u64 = 2_654_435_761;

/// What to send, for a driver that can change topic and payload with each message.
#[derive(Debug, Clone, Args)]
pub struct Traffic {
    #[command(flatten)]
    pub options: PublishOptions,
    /// Publish on this many numbered topics below the topic, in turn. The publishers divide them.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub topics: Option<u64>,
    /// Fill each payload with new random bytes.
    #[arg(long)]
    pub random: bool,
}

impl Traffic {
    /// The messages of one publisher. `separator` goes between the tokens of a topic.
    pub fn source(&self, publisher: u64, separator: char) -> Source {
        let PublishOptions { topic, publishers, size, .. } = &self.options;
        let names = match self.topics {
            None => vec![topic.clone()],
            Some(topics) => {
                let width = (topics - 1).to_string().len();
                let own = (publisher % topics..topics).step_by(*publishers as usize);
                own.map(|index| format!("{topic}{separator}{:0width$}", index * SHUFFLE % topics)).collect()
            }
        };

        let noise = self.random.then_some(publisher);
        Source { topic_len: names[0].len(), topics: names.concat(), at: 0, size: *size, noise }
    }
}

/// The topics and payloads of one publisher.
#[derive(Debug)]
pub struct Source {
    /// One after the other. All have the same length.
    topics: String,
    topic_len: usize,
    at: usize,
    size: usize,
    /// The state of a SplitMix64 generator.
    noise: Option<u64>,
}

impl Source {
    /// The first topic. The others have its length.
    pub fn first_topic(&self) -> &str {
        &self.topics[..self.topic_len]
    }

    /// Whether there are others.
    pub fn has_many_topics(&self) -> bool {
        self.topics.len() > self.topic_len
    }

    /// The topic of the next message.
    pub fn next_topic(&mut self) -> &str {
        if self.at == self.topics.len() {
            self.at = 0;
        }
        self.at += self.topic_len;
        &self.topics[self.at - self.topic_len..self.at]
    }

    /// Overwrites a payload behind its stamp, if payloads are random.
    pub fn fill(&mut self, payload: &mut [u8]) {
        let Some(state) = &mut self.noise else { return };
        let mut next = || {
            *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let word = (*state ^ *state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            (word ^ word >> 31).to_le_bytes()
        };

        let (words, rest) = payload[MIN_PAYLOAD..].as_chunks_mut();
        words.fill_with(&mut next);
        rest.iter_mut().zip(next()).for_each(|(byte, random)| *byte = random);
    }

    /// Turns an encoded message on the first topic into the next message.
    pub fn rewrite(&mut self, message: &mut [u8], topic_at: usize, payload_at: usize) {
        if self.has_many_topics() {
            let topic = self.next_topic().as_bytes();
            message[topic_at..][..topic.len()].copy_from_slice(topic);
        }
        let size = self.size;
        self.fill(&mut message[payload_at..][..size]);
    }
}
