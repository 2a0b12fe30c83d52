//! Order per key, against a model.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use sinew_stream::{JOBS_FORMAT, Supply};
use sinew_wire::stream::{
    Acks, Append, ConsumerRules, JobState, Operation, OrderBy, Pull, Rejection, Response, Start, StreamConfig, Verdict,
};

use crate::jobs::{listed, order, queue};
use crate::ruled::{consume, details, numbers};
use crate::size::size;
use crate::support::{TestLog, on};

const MAX_DELIVERIES: u32 = 3;
/// Longer than any lease or backoff.
const LONG_MS: u64 = 200_000;

fn stream(rules: Option<ConsumerRules>) -> TestLog {
    let mut log = TestLog::with(StreamConfig::new("s", ["s.>"]));
    log.state.switch_format(JOBS_FORMAT);
    if let Some(rules) = rules {
        consume(&mut log, Start::First, rules, None);
    }
    log.consume(MAX_DELIVERIES);
    log
}

#[derive(Debug, Clone)]
enum Step {
    Push { key: u8, other_token: u8, messages: usize },
    Pull { worker: u64, max: u32 },
    Settle(usize, Verdict),
    Return(usize),
    Crash(u64),
    Purge(u64, u64),
    Wait,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let verdicts = vec![Verdict::Done, Verdict::Done, Verdict::Dead, Verdict::Retry(None), Verdict::Retry(Some(5))];
    prop_oneof![
        4 => (0..4_u8, 0..2_u8, 1..4_usize).prop_map(|(key, other_token, messages)| Step::Push { key, other_token, messages }),
        5 => (0..3_u64, 1..5_u32).prop_map(|(worker, max)| Step::Pull { worker, max }),
        5 => (0..8_usize, prop::sample::select(verdicts)).prop_map(|(which, verdict)| Step::Settle(which, verdict)),
        1 => (0..8_usize).prop_map(Step::Return),
        1 => (0..3_u64).prop_map(Step::Crash),
        1 => (1..20_u64, 1..4_u64).prop_map(|(first, more)| Step::Purge(first, first + more)),
        1 => Just(Step::Wait),
        1 => Just(Step::Restart),
    ]
}

struct Job {
    key: u8,
    attempts: u32,
    holder: Option<u64>,
    is_purged: bool,
}

struct Model {
    log: TestLog,
    unfinished: BTreeMap<u64, Job>,
    last_seq: u64,
    pulls: u64,
}

impl Model {
    fn held(&self) -> Vec<(u64, u64)> {
        self.unfinished.iter().filter_map(|(seq, job)| Some((*seq, job.holder?))).collect()
    }

    fn end_attempt(&mut self, seq: u64, is_final: bool) {
        let job = self.unfinished.get_mut(&seq).unwrap();
        job.holder = None;
        if is_final || job.is_purged || job.attempts >= MAX_DELIVERIES {
            self.unfinished.remove(&seq);
        }
    }

    fn pull(&mut self, worker: u64, max: u32) {
        self.pulls += 1;
        let got = numbers(self.log.pull(worker, self.pulls, max));
        if !got.is_empty() {
            assert_eq!(numbers(self.log.pull(worker, self.pulls, 0)), got, "a repeated pull");
        }

        for seq in got {
            let key = self.unfinished[&seq].key;
            let (oldest, job) = self.unfinished.iter_mut().find(|(_, job)| job.key == key).unwrap();
            assert_eq!((*oldest, job.holder), (seq, None));
            job.holder = Some(worker);
            job.attempts += 1;
        }
    }

    /// Pulls for as long as a leader would.
    fn pull_all(&mut self) {
        let probe = Pull { consumer: self.log.consumer.clone(), worker: 0, number: 0, max: 1 };
        for _ in 0..100 {
            if self.log.state.supply(&probe) == Ok(Supply::Messages(0)) {
                return;
            }
            self.pull(0, 2);
        }
        panic!("the leader would pull forever");
    }

    fn take(&mut self, step: Step) {
        let consumer = self.log.consumer.clone();
        let held = self.held();
        match step {
            Step::Push { key, other_token, messages } => {
                let start = if consumer.topics[0] == "s.>" { "s.s" } else { "$queue.s" };
                self.log.append(on(&format!("{start}.{other_token}.{key}")), "", &vec!["x"; messages]);
                for _ in 0..messages {
                    self.last_seq += 1;
                    self.unfinished.insert(self.last_seq, Job { key, attempts: 0, holder: None, is_purged: false });
                }
            }
            Step::Pull { worker, max } => self.pull(worker, max),
            Step::Settle(..) | Step::Return(_) if held.is_empty() => {}
            Step::Settle(which, verdict) => {
                let (seq, worker) = held[which % held.len()];
                self.log.ack(worker, verdict, seq);
                self.end_attempt(seq, !matches!(verdict, Verdict::Retry(_)));
            }
            Step::Return(which) => {
                let (seq, worker) = held[which % held.len()];
                self.log.execute(Operation::Return { consumer, worker, seqs: vec![seq] }, &[]);
                self.unfinished.get_mut(&seq).unwrap().attempts -= 1;
                self.end_attempt(seq, false);
            }
            Step::Crash(worker) => {
                self.log.execute(Operation::Release { consumer, worker, failed: true }, &[]);
                held.iter().filter(|(_, holder)| *holder == worker).for_each(|(seq, _)| self.end_attempt(*seq, false));
            }
            Step::Purge(first, last) => {
                self.log.purge(&consumer.topics[0], first, last, u64::MAX);
                self.unfinished.range_mut(first..=last).for_each(|(_, job)| job.is_purged = true);
                self.unfinished.retain(|_, job| !job.is_purged || job.holder.is_some());
            }
            Step::Wait => {
                // The first wait ends the leases, and the second their backoff.
                self.log.wait(LONG_MS);
                self.log.wait(LONG_MS);
                held.iter().for_each(|(seq, _)| self.end_attempt(*seq, false));
            }
            Step::Restart => self.log.restart(),
        }

        let shown: Vec<_> =
            listed(&self.log, None).iter().map(|job| (job.seq, job.attempts, job.state == JobState::Running)).collect();
        let stored = self.unfinished.iter().filter(|(_, job)| !job.is_purged);
        assert_eq!(shown, stored.map(|(seq, job)| (*seq, job.attempts, job.holder.is_some())).collect::<Vec<_>>());
    }
}

/// Whether the tables have entries for errors or lines.
fn has_leftovers(log: &TestLog) -> bool {
    log.state.tables().last(&[0x85], &[0x88]).is_some()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn only_the_oldest_job_of_a_key_runs_and_no_key_waits_for_another(kind in 0..3, steps in prop::collection::vec(step(), 0..60)) {
        let (mut log, most_at_once) = match kind {
            0 => (queue(MAX_DELIVERIES), usize::MAX),
            1 => (stream(None), usize::MAX),
            _ => (stream(Some(ConsumerRules { max_unacknowledged: Some(2), ..ConsumerRules::default() })), 2),
        };
        prop_assert_eq!(order(&mut log, OrderBy::Tokens(vec![4])), Response::Done);
        let mut model = Model { log, unfinished: BTreeMap::new(), last_seq: 0, pulls: 0 };
        steps.into_iter().chain([Step::Wait]).for_each(|step| model.take(step));

        model.pull_all();
        while !model.unfinished.is_empty() {
            let keys: BTreeSet<_> = model.unfinished.values().map(|job| job.key).collect();
            prop_assert_eq!(model.held().len(), keys.len().min(most_at_once));
            model.take(Step::Settle(0, Verdict::Done));
            model.pull_all();
        }

        prop_assert_eq!(model.log.state.consumers("s").next().unwrap().pending, 0);
        prop_assert!(!has_leftovers(&model.log));
    }
}

#[test]
fn a_long_line_is_passed_in_steps_and_stays_out_of_memory() {
    let mut log = stream(None);
    order(&mut log, OrderBy::Topic);
    (0..5).for_each(|_| drop(log.append(on("s.stuck"), "", &["x"; 1_000])));
    log.append(on("s.other"), "", &["x"]);

    assert_eq!([1, 2, 3].map(|number| numbers(log.pull(1, number, 9))), [vec![1], vec![], vec![5_001]]);
    assert_eq!(listed(&log, Some(JobState::Blocked)).len(), 4_999);
    assert!(log.state.snapshot().len() < 2_000);

    log.execute(Operation::Remove("s".to_owned()), &[]);
    log.settle();
    assert_eq!(log.entries(), 0);
}

#[test]
fn a_delayed_job_joins_its_line_when_it_is_due() {
    let mut log = queue(MAX_DELIVERIES);
    order(&mut log, OrderBy::Topic);
    for delay_ms in [50, 50, 0] {
        log.append(Append { delay_ms, ..on("$queue.s.5.a") }, "", &["x"]);
    }
    assert_eq!(numbers(log.pull(1, 1, 9)), [3]);

    log.wait(50);
    log.append(on("$queue.s.5.a"), "", &["x"]);
    assert!(log.pull(2, 1, 1).is_empty());
    for (done, next) in [(3, 1), (1, 2), (2, 4)] {
        log.ack(1, Verdict::Done, done);
        assert_eq!(numbers(log.pull(1, 1 + next, 9)), [next]);
    }
}

#[test]
fn an_order_covers_what_was_begun_and_changes_only_at_rest() {
    let mut log = stream(Some(ConsumerRules::default()));
    log.append(on("s.a"), "", &["x"; 3]);
    log.append(on("s.b"), "", &["x"]);
    log.pull(1, 1, 2);
    order(&mut log, OrderBy::Topic);

    log.ack(1, Verdict::Retry(None), 2);
    assert_eq!(numbers(log.pull(1, 2, 9)), [4]);
    assert!(matches!(order(&mut log, OrderBy::None), Response::Rejected(Rejection::Conflict(_))));

    [4, 1, 2].into_iter().for_each(|seq| log.ack(1, Verdict::Done, seq));
    assert_eq!(details(&log).unwrap().acknowledged.seq, 2);
    assert_eq!(numbers(log.pull(1, 3, 9)), [3]);

    log.ack(1, Verdict::Done, 3);
    assert_eq!(order(&mut log, OrderBy::None), Response::Done);
    assert!(!has_leftovers(&log));
}

#[test]
fn an_order_needs_an_acknowledgement_for_each_message() {
    let mut log = stream(Some(ConsumerRules { acks: Acks::All, ..ConsumerRules::default() }));
    assert!(matches!(order(&mut log, OrderBy::Topic), Response::Rejected(Rejection::Invalid(_))));
}
