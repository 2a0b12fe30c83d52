//! The pacer, its intervals, and the advice derived from them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use proptest::prelude::*;
use sinew_core::{Advice, Batch, Interval, Paced, Pacer};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    key: u8,
    /// When it was published, in milliseconds.
    at: u32,
}

impl Batch for Sample {
    fn messages(&self) -> usize {
        1
    }

    fn bytes(&self) -> usize {
        3
    }

    fn split_front(&mut self, _: usize) -> Self {
        unreachable!("a single message is never split")
    }

    fn messages_within(&self, bytes: usize) -> usize {
        usize::from(bytes >= 3)
    }
}

/// Runs a pacer with an exact timer. Returns each message that leaves with its time.
#[expect(clippy::disallowed_methods, reason = "an Instant can only be made from the clock")]
fn pace(input: &[Sample], every: u32) -> Vec<(u32, Sample)> {
    let mut pacer = Pacer::new(Interval::from_millis(every).expect("valid"));
    let (start, mut output, mut replaced) = (Instant::now(), Vec::new(), 0);
    let mut waiting = input.iter().peekable();
    for millis in 0..input.last().map_or(0, |last| last.at + 3 * every) {
        let now = start + Duration::from_millis(millis.into());
        if let Some(sample) = waiting.next_if(|sample| sample.at == millis) {
            match pacer.offer(sample.key, *sample, now) {
                Paced::Pass(sample) => output.push((millis, sample)),
                Paced::Held => {}
                Paced::Replaced => replaced += 1,
            }
        }
        output.extend(std::iter::from_fn(|| Some((millis, pacer.pop_due(now)?))));
    }
    assert_eq!((output.len() + replaced, pacer.keys(), pacer.held_bytes()), (input.len(), 0, 0));
    output
}

proptest! {
    #[test]
    fn output_is_spaced_fresh_and_prompt(steps in prop::collection::vec((0..3_u8, 1..40_u32), 1..60), every in 10..70_u32) {
        let sample = |at: &mut u32, (key, gap)| {
            *at += gap;
            Some(Sample { key, at: *at })
        };
        let input: Vec<_> = steps.into_iter().scan(0, sample).collect();
        let (output, mut previous) = (pace(&input, every), HashMap::new());
        for (at, sent) in &output {
            prop_assert!(previous.insert(sent.key, *at).map_or(*at == sent.at, |before| at - before >= every));
            prop_assert_eq!(input.iter().rfind(|other| other.key == sent.key && other.at <= *at), Some(sent));
        }
        for sample in &input {
            let in_time = sample.at..=sample.at + every + every.div_ceil(16);
            prop_assert!(output.iter().any(|(at, sent)| sent.key == sample.key && in_time.contains(at)));
        }
    }

    #[test]
    fn intervals_and_advice_survive_their_text(millis in 10..=300_000_u32, percent in 100..=500_u32) {
        let every = Interval::from_millis(millis).expect("valid");
        prop_assert_eq!(every.to_string().parse(), Ok(every));
        for advice in [every, Interval::PAUSED].map(|every| Advice::new(every, percent)) {
            prop_assert_eq!(Advice::parse(advice.to_string().as_bytes()), Some(advice));
        }
    }
}

#[test]
fn a_source_at_the_wanted_rate_is_not_delayed_by_its_phase() {
    let input: Vec<_> = [0].into_iter().chain((10..2_000).step_by(100)).map(|at| Sample { key: 0, at }).collect();
    let output = pace(&input, 100);
    assert_eq!(output.len(), input.len() - 1);
    assert!(output[2..].iter().all(|(at, sent)| at - sent.at <= 7), "{output:?}");
}

#[test]
fn the_phase_is_aligned_again_after_a_burst() {
    let times = [0].into_iter().chain((10..1_000).step_by(100)).chain([920, 930]).chain((940..2_000).step_by(100));
    let output = pace(&times.map(|at| Sample { key: 0, at }).collect::<Vec<_>>(), 100);
    assert!(output.iter().rev().take(8).all(|(at, sent)| at - sent.at <= 7), "{output:?}");
}

#[test]
fn intervals_are_read_as_people_write_them() {
    for (text, millis) in [("0", 0), ("0s", 0), ("10ms", 10), (" 1.5 s", 1_500), ("5min", 300_000), ("pause", u32::MAX)]
    {
        assert_eq!(text.parse().map(Interval::millis), Ok(millis), "{text}");
    }
    for text in ["", "5", "9ms", "0.5ms", "301s", "-1s", "infs", "NaNs", "1e99m", "4294967295ms"] {
        assert!(text.parse::<Interval>().is_err(), "{text}");
    }
}
