use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_uplink::{Lane, Pipe, Received};

const LANES: [Lane; 3] = [Lane::Control, Lane::Topics, Lane::Copies];

/// Two pipes, and a path with a rate, a delay and a buffer without a limit.
struct Path {
    ends: [Pipe; 2],
    /// The frames on their way from each end, with the time of their arrival.
    flying: [VecDeque<(Instant, Bytes)>; 2],
    free_at: [Instant; 2],
    received: [Vec<Bytes>; 2],
    bytes_per_second: f64,
    delay: Duration,
    now: Instant,
}

impl Path {
    fn new(bytes_per_second: f64, delay: Duration) -> Self {
        let (now, (ends, flying, received)) = (Instant::now(), Default::default());
        Self { ends, flying, free_at: [now; 2], received, bytes_per_second, delay, now }
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis {
            self.now += Duration::from_millis(1);
            for from in 0..2 {
                while let Some(frame) = self.ends[from].next_frame(self.now) {
                    let sending = Duration::from_secs_f64(frame.len() as f64 / self.bytes_per_second);
                    self.free_at[from] = self.free_at[from].max(self.now) + sending;
                    self.flying[from].push_back((self.free_at[from] + self.delay, frame));
                }
                while self.flying[from].front().is_some_and(|(at, _)| *at <= self.now) {
                    let (_, frame) = self.flying[from].pop_front().unwrap();
                    if let Received::Message(message) = self.ends[1 - from].receive(&frame, self.now).unwrap() {
                        self.received[1 - from].push(message);
                    }
                }
            }
        }
    }

    fn reconnect(&mut self) {
        self.flying = Default::default();
        let counts = [self.ends[1].received(), self.ends[0].received()];
        self.ends.iter_mut().zip(counts).for_each(|(end, count)| end.resume(count).unwrap());
    }
}

#[test]
fn each_lane_delivers_once_and_in_order_through_any_cuts() {
    for seed in 0..200 {
        let (mut random, mut path) = (StdRng::seed_from_u64(seed), Path::new(1e6, Duration::from_millis(3)));
        let mut sent: [Vec<Bytes>; 2] = Default::default();
        for number in 0..100 {
            let (from, lane) = (random.random_range(0..2), random.random_range(0..3));
            let length = if random.random_ratio(1, 10) { random.random_range(0..40_000) } else { 20 };
            let message = Bytes::from([vec![lane as u8], vec![number; length]].concat());
            path.ends[from].send(LANES[lane], message.clone());
            sent[from].push(message);
            path.run(random.random_range(0..5));
            if random.random_ratio(1, 5) {
                path.reconnect();
            }
        }
        path.run(1_000);
        for (from, sent) in sent.iter_mut().enumerate() {
            sent.sort_by_key(|message| message[0]);
            path.received[1 - from].sort_by_key(|message| message[0]);
            assert!(*sent == path.received[1 - from] && path.ends[from].is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn a_copy_fills_a_slow_link_and_leaves_its_buffer_empty() {
    let mut path = Path::new(32_000.0, Duration::from_millis(150));
    (0..8).for_each(|_| path.ends[0].send(Lane::Copies, vec![0; 250_000].into()));
    for _ in 0..45 {
        path.ends[0].send(Lane::Topics, Bytes::from_static(b"small"));
        path.run(1_500);
        assert!(path.received[1].iter().any(|message| message.len() == 5), "a small message has waited");
        path.received[1].retain(|message| message.len() > 5);
    }
    assert_eq!(path.received[1].len(), 8, "the copy has used less than 92 % of the link");
}

#[test]
fn a_long_fast_path_is_filled() {
    let mut path = Path::new(5e6, Duration::from_millis(300));
    (0..20).for_each(|_| path.ends[0].send(Lane::Copies, vec![0; 1_000_000].into()));
    path.run(11_000);
    assert_eq!(path.received[1].len(), 20);
}

#[test]
fn a_count_of_parts_that_were_never_sent_is_refused() {
    assert!(Pipe::default().resume(1).is_err());
}

#[test]
fn no_input_causes_a_panic() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..20_000 {
        let length = random.random_range(0..24);
        let input: Vec<u8> = (0..length)
            .map(|_| [random.random_range(0..4), 0xFE, random.random()][random.random_range(0..5) % 3])
            .collect();
        crate::untrusted::check(&input);
    }
}
