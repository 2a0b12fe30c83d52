//! Compares the state with simple models that handle one message at a time. The state is replaced by its own snapshot
//! at random points, which must change nothing. The log switches its format at a random step.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sinew_stream::{Item, State};
use sinew_wire::stream::{Append, Operation, Rejection, Response, Sequence, StreamConfig, StreamLimit, Verdict, Which};

use crate::size::size;
use crate::support::{CLIENT, TestLog, entries, on, scope};

fn restart(log: &mut TestLog) {
    let derived = |state: &State| {
        (
            state.whole_snapshot(),
            state.next_due(),
            [StreamLimit::Keys, StreamLimit::Runs].map(|limit| state.used(limit)),
        )
    };
    let before = derived(&log.state);
    log.restart();
    assert_eq!(derived(&log.state), before);
}

/// Messages whose payload is their sequence number. Each takes 12 bytes.
fn numbered(seqs: impl IntoIterator<Item = u64>) -> Vec<(u64, String)> {
    seqs.into_iter().map(|seq| (seq, format!("{seq:04}"))).collect()
}

fn append_numbered(log: &mut TestLog, append: Append, last: &mut u64, count: u64) -> Vec<u64> {
    let (seqs, payloads): (Vec<_>, Vec<_>) = numbered(*last + 1..=*last + count).into_iter().unzip();
    assert!(matches!(log.append(append, "", &payloads), Response::Appended(run) if run.first_seq == seqs[0]));
    *last += count;
    seqs
}

#[derive(Debug, Clone, Copy)]
struct Job {
    deliveries: usize,
    worker: Option<u64>,
    /// The end of its lease or its delay.
    until: u64,
}

impl Job {
    fn fail(&mut self, now: u64) {
        (self.worker, self.until) = (None, now + [0, 1_000, 0][self.deliveries - 1]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: size(16, 128), rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn retention_keeps_exactly_the_expected_messages(
        switch_at in 0..40_usize,
        steps in vec((0..12, 0..3_u64, 1..6_u64, [option::of(1..20_u64), option::of(5..20_u64), option::of(1..5_u64), option::of(1..9_u64)]), 1..60),
    ) {
        let mut config = StreamConfig::new("s", ["s.>"]);
        let (mut log, mut last) = (TestLog::new(config.clone(), false), 0_u64);
        log.consumer.topics = vec!["s.0".to_owned()];
        log.consume(3);
        // Sequence number, topic, time and time to live.
        let mut model = Vec::<(u64, u64, u64, u64)>::new();
        for (number, (step, topic, count, [keep_count, keep_size, keep_last, keep_secs])) in steps.into_iter().enumerate() {
            if number == switch_at {
                log.state.switch_format(sinew_stream::RULES_FORMAT);
            }
            match step {
                10 | 11 if log.has_switched() => {
                    let (from, limit) = (last.saturating_sub(keep_count.unwrap_or(last)), keep_last.unwrap_or(u64::MAX));
                    let (through, pattern, mut left) = (from + 2 * count, if step == 10 { format!("s.{topic}") } else { "s.*".to_owned() }, limit);
                    model.retain(|one| {
                        let goes = left > 0 && (from..=through).contains(&one.0) && (step == 11 || one.1 == topic);
                        left -= u64::from(goes);
                        !goes
                    });
                    assert_eq!(log.purge(&pattern, from, through, limit).0, limit - left);
                }
                0 => restart(&mut log),
                1 => log.wait(count * 1_000),
                2 => drop(log.pull(1, log.batches.len() as u64, count as u32)),
                3 => {
                    (config.keep_count, config.keep_bytes) = (keep_count, keep_size.map(|messages| messages * 12 + 5));
                    (config.keep_last, config.keep) = (keep_last, keep_secs.map(Duration::from_secs));
                    assert_eq!(log.execute(Operation::Update(config.clone()), &[]), Response::Done);
                    log.wait(0);
                }
                _ => {
                    let append = Append { ttl_ms: if step == 4 { 2_000 } else { 0 }, ..on(&format!("s.{topic}")) };
                    let ttl = if step == 4 { 2_000 } else { u64::MAX };
                    model.extend(append_numbered(&mut log, append, &mut last, count).into_iter().map(|seq| (seq, topic, log.now, ttl)));
                }
            }
            let all = model.clone();
            model.retain(|one| config.keep_last.is_none_or(|keep| all.iter().filter(|other| other.1 == one.1 && other.0 > one.0).count() < keep as usize));
            let most = config.keep_count.unwrap_or(u64::MAX).min(config.keep_bytes.unwrap_or(u64::MAX) / 12);
            model.drain(..model.len().saturating_sub(most as usize));
            model.retain(|one| log.now - one.2 < config.keep.map_or(one.3, |keep| one.3.min(keep.as_millis() as u64)));

            log.settle();
            assert_eq!(log.read_all(1), numbered(model.iter().map(|one| one.0)));
            let (through, on_topic) = (last.saturating_sub(count - 1), model.iter().filter(|one| one.1 == topic));
            let last_on = |pattern: &str| log.load(&log.state.select(&scope(pattern), &Which::Last(through)).unwrap());
            assert_eq!(last_on(&format!("s.{topic}")), numbered(on_topic.map(|one| one.0).rfind(|seq| *seq <= through)));
            assert_eq!(last_on("s.*"), numbered(model.iter().map(|one| one.0).rfind(|seq| *seq <= through)));
            assert_eq!(log.state.streams().last().unwrap().bytes, 12 * model.len() as u64);
            assert_eq!(log.state.consumers("s").next().unwrap().pending, model.iter().filter(|one| one.1 == 0).count() as u64);
        }
    }

    #[test]
    fn a_consumer_delivers_each_message_until_it_is_done_or_dead(is_queue: bool, switch_at in 1..60_u64, steps in vec((0..11, 0..3_u64, 1..5_u64), 1..100)) {
        let (config, topic) = if is_queue { (StreamConfig::queue("s"), "$queue.s.5") } else { (StreamConfig::new("s", ["s"]), "s") };
        let (mut log, mut last, mut jobs, mut dead) = (TestLog::new(config, false), 0, BTreeMap::<u64, Job>::new(), Vec::new());
        log.consume(3);
        for (number, (step, worker, count)) in (1..).zip(steps) {
            if number == switch_at {
                log.state.switch_format(sinew_stream::RULES_FORMAT);
            }
            let now = log.now;
            let held = jobs.iter_mut().filter(|(_, job)| job.worker.is_some()).nth(count as usize - 1);
            match (step, held) {
                (0, _) => restart(&mut log),
                (1, _) => log.wait([500, 1_000, 20_000][worker as usize] * count),
                (2, _) => for seq in append_numbered(&mut log, Append { delay_ms: worker * 1_000, ..on(topic) }, &mut last, count) {
                    jobs.insert(seq, Job { deliveries: 0, worker: None, until: now + worker * 1_000 });
                },
                (3, Some((&seq, _))) => {
                    log.ack(worker, Verdict::Done, seq);
                    jobs.remove(&seq);
                }
                (4 | 5, Some((&seq, job))) => {
                    log.ack(worker, if step == 4 { Verdict::Retry(None) } else { Verdict::Progress }, seq);
                    match step {
                        _ if job.worker != Some(worker) => {}
                        4 => job.fail(now),
                        _ => job.until = now + 30_000,
                    }
                }
                (6 | 7, _) => {
                    log.execute(Operation::Release { consumer: log.consumer.clone(), worker, failed: step == 6 }, &[]);
                    for job in jobs.values_mut().filter(|job| job.worker == Some(worker)) {
                        if step == 6 { job.fail(now) } else { *job = Job { deliveries: job.deliveries - 1, worker: None, until: 0 } }
                    }
                }
                _ => {
                    let ready = jobs.iter_mut().filter(|(_, job)| job.worker.is_none() && job.until <= now).take(count as usize);
                    let expected = numbered(ready.map(|(seq, job)| {
                        *job = Job { deliveries: job.deliveries + 1, worker: Some(worker), until: now + 30_000 };
                        *seq
                    }));
                    assert_eq!(log.pull(worker, number, count as u32), expected);
                    assert_eq!(log.pull(worker, number, 0), expected, "a repeated pull");
                }
            }
            jobs.values_mut().filter(|job| job.worker.is_some() && job.until <= log.now).for_each(|job| job.fail(log.now));
            dead.extend(jobs.iter().filter(|(_, job)| job.worker.is_none() && job.deliveries == 3).map(|(seq, _)| *seq));
            jobs.retain(|seq, _| !dead.contains(seq));
            assert_eq!(log.state.consumers("s").next().unwrap().pending, jobs.len() as u64);
        }
        let mut letters: Vec<u64> = log.read_all(2).iter().map(|(_, payload)| payload.parse().unwrap()).collect();
        letters.sort_unstable();
        dead.sort_unstable();
        assert_eq!(letters, dead);
        assert_eq!(log.read_all(1), if is_queue { numbered(jobs.into_keys()) } else { numbered(1..=last) });
    }

    #[test]
    fn a_bucket_is_a_map_with_conditions_and_expiry(history in 1..4_u64, has_switched: bool, steps in vec((0..8, 0..3, option::of(any::<bool>())), 1..60)) {
        let mut config = StreamConfig::bucket("b");
        config.keep_last = Some(history);
        let (mut log, mut model) = (TestLog::new(config, has_switched), BTreeMap::<String, ((u64, String), u64)>::new());
        for (number, (step, key, holds)) in steps.into_iter().enumerate() {
            let (topic, value) = (format!("$kv.b.{key}"), number.to_string());
            let current = model.get(&topic).map_or(0, |((revision, _), _)| *revision);
            let if_revision = holds.map(|holds| current + u64::from(!holds));
            let append = Append { if_revision, delete: step == 2, ttl_ms: if step == 3 { 2_000 } else { 0 }, ..on(&topic) };
            match step {
                0 => restart(&mut log),
                1 => log.wait(if key == 0 { 3_600_000 } else { 1_000 }),
                _ => match log.append(append, "", &[&value]) {
                    response if holds == Some(false) => assert_eq!(response, Response::Rejected(Rejection::WrongRevision { expected: current + 1, current })),
                    Response::Appended(_) if step == 2 => drop(model.remove(&topic)),
                    Response::Appended(run) => drop(model.insert(topic, ((run.first_seq, value), if step == 3 { log.now + 2_000 } else { u64::MAX }))),
                    other => panic!("{other:?}"),
                },
            }
            model.retain(|_, (_, expires)| *expires > log.now);
            for topic in ["$kv.b.0", "$kv.b.1", "$kv.b.2"] {
                assert_eq!(log.load(&log.state.get(topic).unwrap()).first(), model.get(topic).map(|(value, _)| value));
            }
        }
    }

    #[test]
    fn repeated_and_reordered_writes_are_executed_once_and_in_order(arrivals in vec(0..8_u64, 0..60)) {
        let (mut log, mut executed) = (TestLog::with(StreamConfig::new("s", ["s"])), 0);
        for number in arrivals.into_iter().chain(1..8) {
            if number == 0 {
                restart(&mut log);
                continue;
            }
            let sequence = Sequence { number, previous: number - 1, oldest: 1 };
            let write = Item::Write { client: CLIENT, session: 1, sequence, operation: Operation::Append(on("s")) };
            executed += u64::from(number == executed + 1);
            match log.respond(&write, &entries("", &[format!("{number:04}")])) {
                Response::Appended(run) => assert!(run.first_seq == number && number <= executed),
                other => assert!(matches!(other, Response::NotExecuted(Rejection::Unavailable(_))) && number > executed),
            }
        }
        assert_eq!(log.read_all(1), numbered(1..8));
    }
}
