//! A provider with one slot and calls of one second, in virtual time.

use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::{Queue, Waiting};
use crate::calls::id::Attempt;
use crate::calls::service_time::{ServiceTime, TimeSample};
use crate::calls::sticky::KeyHash;

const SECOND: Duration = Duration::from_secs(1);

struct Worker {
    queue: Queue,
    time: ServiceTime,
    now: Instant,
    calls: u64,
    started: Vec<Waiting>,
    refused: Vec<u64>,
}

impl Worker {
    /// A worker that has just started a call.
    fn busy(capacity: usize) -> Self {
        let now = Instant::now();
        let mut time = ServiceTime::new(now);
        time.ended(TimeSample::Answered(SECOND));
        Self { queue: Queue::new(capacity, 0), time, now, calls: 0, started: Vec::new(), refused: Vec::new() }
    }

    /// The calls are numbered from 0.
    fn call(&mut self, priority: u8, seconds: f64, key: Option<u8>) {
        let call = Waiting {
            call: Attempt::of_number(self.calls),
            priority,
            key: key.map(|key| KeyHash::of(&[key])),
            since: self.now,
            deadline: self.now + Duration::from_secs_f64(seconds),
            is_endless: false,
        };
        self.calls += 1;

        let place = self.queue.place_for(&call, &self.time.for_new_call(1, self.now));
        let refused = place.map_or(Some(call.call), |place| self.queue.push(call, place).1);
        self.refused.extend(refused.map(Attempt::number));
    }

    fn finish_after(&mut self, time: Duration) {
        self.now += time;
        let late = self.queue.take_late(&self.time.for_queue(1, true, self.now));
        self.refused.extend(late.into_iter().map(Attempt::number));

        self.time.started(self.now);
        if let Some(next) = self.queue.pop() {
            self.queue.started(next.priority);
            self.started.push(next);
        }
    }

    fn finish_all(&mut self) -> Vec<u64> {
        while self.queue.len() > 0 {
            self.finish_after(SECOND);
        }
        self.started.iter().map(|call| call.call.number()).collect()
    }
}

#[test]
fn a_call_overtakes_only_if_it_would_miss_its_deadline() {
    for (seconds, order) in [(10.0, [0, 1, 2, 3]), (3.0, [3, 0, 1, 2])] {
        let mut worker = Worker::busy(100);
        (0..3).for_each(|_| worker.call(0, 60.0, None));
        worker.call(255, seconds, None);
        assert_eq!(worker.finish_all(), order);
    }
}

#[test]
fn a_call_becomes_urgent_when_the_queue_is_slower_than_expected() {
    let mut worker = Worker::busy(100);
    (0..3).for_each(|_| worker.call(0, 60.0, None));
    worker.call(255, 10.0, None);

    worker.finish_after(8 * SECOND);
    assert_eq!(worker.finish_all(), [3, 0, 1, 2]);
}

#[test]
fn an_urgent_call_overtakes_neither_its_key_nor_its_priority() {
    let mut worker = Worker::busy(100);
    for (priority, key) in [(0, 1), (0, 1), (0, 2), (9, 3), (0, 1)] {
        worker.call(priority, 60.0, Some(key));
    }
    worker.call(9, 4.5, Some(2));
    assert_eq!(worker.finish_all(), [3, 2, 5, 0, 1, 4]);
}

#[test]
fn a_displaced_call_that_cannot_finish_is_refused() {
    let mut worker = Worker::busy(100);
    worker.call(0, 2.5, None);
    worker.call(1, 2.5, None);
    assert_eq!(worker.finish_all(), [1]);
    assert_eq!(worker.refused, [0]);
}

#[test]
fn a_low_priority_keeps_a_tenth_of_the_slots() {
    for seconds in [4.0, 300.0] {
        let mut worker = Worker::busy(100);
        for _ in 0..200 {
            worker.call(0, seconds, None);
            (0..3).for_each(|_| worker.call(255, 4.0, None));
            worker.finish_after(SECOND);
        }

        let low = worker.started.iter().filter(|call| call.priority == 0).count();
        assert!((15..=22).contains(&low), "{low} of 200 with a deadline of {seconds} s");
    }
}

proptest! {
    #[test]
    fn each_call_leaves_once_and_each_key_keeps_its_order(
        steps in prop::collection::vec((0..3_u8, 1.0..20.0, prop::option::of(0..3_u8), 0..4_u8), 0..100),
    ) {
        let mut worker = Worker::busy(12);
        for (priority, seconds, key, dice) in steps {
            worker.call(priority, seconds, key);
            prop_assert!(worker.queue.len() <= 12);
            if dice == 0 {
                worker.finish_after(SECOND);
            }
        }

        let mut left = [worker.finish_all(), worker.refused].concat();
        left.sort_unstable();
        prop_assert_eq!(left, Vec::from_iter(0..worker.calls));
        prop_assert!(worker.queue.levels.is_empty() && worker.queue.sticky.is_empty());

        for key in (0..3).map(|key| Some(KeyHash::of(&[key]))) {
            let of_key = worker.started.iter().filter(|call| call.key == key);
            prop_assert!(of_key.is_sorted_by_key(|call| call.call.number()));
        }
    }
}
