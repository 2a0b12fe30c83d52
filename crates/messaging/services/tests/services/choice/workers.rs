//! Compares the default strategy with round robin and with least outstanding calls, on workers that are neither equal nor
//! quick. `--nocapture` shows the table. All times are seconds of virtual time.
//!
//! No call is retried or moved to a free slot here, so each bad choice shows.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_services::choice::{BalanceConfig, Balancer, Candidate, Choice, InstanceId, Outcome, Pick};
use sinew_wire::{PeerId, ProviderHealth};

use crate::size::size;

const DEADLINE: f64 = 10.0;

/// The length of one run, over which its calls are spread.
const LENGTH: f64 = 40.0;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Default,
    RoundRobin,
    LeastOutstanding,
}

#[derive(Clone)]
struct Worker {
    /// The median time of a call, or of a batch.
    time: f64,
    /// The slots that it announces, and how many calls or batches it really runs at once.
    slots: u32,
    lanes: usize,
    batch: u32,
    is_local: bool,
    joins: f64,
    stall: Range<f64>,
}

impl Worker {
    fn parallel(time: f64) -> Self {
        Self { time, slots: 64, lanes: 64, batch: 1, is_local: false, joins: 0.0, stall: 0.0..0.0 }
    }

    /// It has left its `concurrency` at the default.
    fn serial(time: f64) -> Self {
        Self { lanes: 1, ..Self::parallel(time) }
    }

    fn with_one_slot(time: f64) -> Self {
        Self { slots: 1, ..Self::serial(time) }
    }

    /// It has slots for the running batch and the next one.
    fn batching(time: f64) -> Self {
        Self { slots: 16, batch: 8, ..Self::serial(time) }
    }

    fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    fn stalling(self) -> Self {
        Self { stall: 10.0..35.0, ..self }
    }

    /// It loads its model after it has announced itself.
    fn cold(self, joins: f64) -> Self {
        Self { joins, stall: joins..joins + 8.0, ..self }
    }
}

struct Scene {
    name: &'static str,
    workers: Vec<Worker>,
    /// Calls in a second, and how many of them arrive together.
    rate: f64,
    burst: usize,
    /// A call is up to this many times shorter or longer than the median.
    lengths: f64,
    /// For streams, the time of the first item, relative to the median length.
    first_item: Option<f64>,
    /// The calling nodes, each with a balancer of its own.
    nodes: usize,
    /// The least share of the calls that the first worker must get.
    favoured: f64,
}

fn scene(name: &'static str, rate: f64, workers: impl Into<Vec<Worker>>) -> Scene {
    Scene { name, workers: workers.into(), rate, burst: 1, lengths: 1.3, first_item: None, nodes: 1, favoured: 0.0 }
}

fn scenes() -> Vec<Scene> {
    let (parallel, serial, batching) = (Worker::parallel, Worker::serial, Worker::batching);
    let beside = |some: Vec<Worker>, others: Vec<Worker>| [some, others].concat();

    vec![
        scene("the fast one stalls", 5.0, [parallel(0.02).stalling(), parallel(0.2)]),
        scene("the local one stalls", 20.0, [parallel(0.005).local().stalling(), parallel(0.005)]),
        scene("three of six stall", 20.0, beside(vec![serial(0.05).stalling(); 3], vec![serial(0.05); 3])),
        scene("one starts slowly", 20.0, [serial(0.05).cold(0.0), serial(0.05), serial(0.05)]),
        scene("two join and start slowly", 20.0, beside(vec![serial(0.05); 2], vec![serial(0.05).cold(10.0); 2])),
        scene(
            "one joins as the other stalls",
            10.0,
            [parallel(0.05).stalling(), Worker { joins: 10.0, ..parallel(0.05) }],
        ),
        Scene { favoured: 0.8, ..scene("one is ten times faster", 30.0, [parallel(0.02), parallel(0.2)]) },
        Scene { favoured: 0.95, ..scene("a local one keeps up", 30.0, [parallel(0.002).local(), parallel(0.003)]) },
        scene("a local one does not keep up", 20.0, [serial(0.1).local(), serial(0.1), serial(0.1)]),
        scene("three speeds, serial", 25.0, [serial(0.04), serial(0.1), serial(0.4)]),
        scene("three speeds, one slot", 25.0, [0.04, 0.1, 0.4].map(Worker::with_one_slot)),
        scene("eight equal, serial", 30.0, vec![serial(0.2); 8]),
        Scene { nodes: 4, ..scene("the same from four nodes", 30.0, vec![serial(0.2); 8]) },
        Scene { lengths: 20.0, ..scene("very different lengths", 15.0, vec![serial(0.05); 4]) },
        Scene { lengths: 20.0, burst: 20, ..scene("the same in bursts", 5.0, vec![serial(0.02); 2]) },
        Scene {
            lengths: 10.0,
            burst: 20,
            first_item: Some(0.1),
            ..scene("streams in bursts", 4.0, vec![Worker { lanes: 8, ..parallel(0.3) }; 2])
        },
        scene("batches", 60.0, vec![batching(0.2); 2]),
        scene("batches, one stalls", 30.0, [batching(0.1).stalling(), batching(0.1)]),
        scene("batches beside single calls", 40.0, [batching(0.1), Worker::with_one_slot(0.05)]),
    ]
}

/// A worker during a run. It serves in the order of arrival, so the end of a call is known when the call arrives.
struct Running {
    worker: Worker,
    /// When each lane is free again.
    lanes: Vec<f64>,
    /// The times of the latest batch, and its size.
    batch: (Range<f64>, u32),
    /// The open calls of each node.
    open: Vec<u32>,
}

impl Running {
    /// When a call runs that is `length` times as long as the median.
    fn schedule(&mut self, length: f64, now: f64) -> Range<f64> {
        let Worker { time, stall, batch, .. } = &self.worker;
        if self.batch.0.start > now && self.batch.1 < *batch {
            self.batch.1 += 1;
            return self.batch.0.clone();
        }

        let lane = self.lanes.iter_mut().min_by(|one, two| one.total_cmp(two)).expect("there is a lane");
        let start = lane.max(now);
        let mut end = start + time * length;
        if start < stall.end && end > stall.start {
            end += stall.end - start.max(stall.start);
        }

        // The deadline cancels a call.
        *lane = end.min(now + DEADLINE).max(start);
        self.batch = (start..end, 1);
        start..end
    }
}

/// The first item or the end of a call.
#[derive(Clone, Copy)]
struct Event {
    node: usize,
    worker: usize,
    pick: Option<Pick>,
    latency: f64,
    is_end: bool,
}

struct Run<'a> {
    scene: &'a Scene,
    rule: Rule,
    start: Instant,
    workers: Vec<Running>,
    /// How many of the workers have joined.
    joined: usize,
    balancers: Vec<Balancer>,
    turns: Vec<usize>,
    /// By their time, and a number that keeps them apart.
    events: BTreeMap<(Duration, usize), Event>,
    /// The worker and the duration of each call.
    calls: Vec<(usize, f64)>,
}

impl<'a> Run<'a> {
    /// Returns the worker and the duration of each call. A seed gives the same calls with every rule.
    fn play(scene: &'a Scene, rule: Rule, seed: u64) -> Vec<(usize, f64)> {
        let running = |worker: &Worker| Running {
            worker: worker.clone(),
            lanes: vec![0.0; worker.lanes],
            batch: (0.0..0.0, 0),
            open: vec![0; scene.nodes],
        };
        let mut rng = StdRng::seed_from_u64(seed);
        let mut run = Self {
            scene,
            rule,
            start: Instant::now(),
            workers: scene.workers.iter().map(running).collect(),
            joined: 0,
            balancers: (0..scene.nodes).map(|_| Balancer::new(BalanceConfig::default(), rng.random())).collect(),
            turns: (0..scene.nodes).collect(),
            events: BTreeMap::new(),
            calls: Vec::new(),
        };

        let mut now = 0.0;
        while now < LENGTH {
            run.advance(now);
            for _ in 0..scene.burst {
                run.call(rng.random_range(0..scene.nodes), scene.lengths.powf(rng.random_range(-1.0..1.0)), now);
            }
            now -= (1.0 - rng.random::<f64>()).ln() * scene.burst as f64 / scene.rate;
        }
        run.calls
    }

    fn advance(&mut self, now: f64) {
        let until = Duration::from_secs_f64(now);
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= until) {
            let ((at, _), event) = entry.remove_entry();
            self.report(event, self.start + at);
        }

        let joined = self.scene.workers.iter().take_while(|worker| worker.joins <= now).count();
        if std::mem::replace(&mut self.joined, joined) < joined {
            let node = PeerId::from_public_key([1; 32]);
            let candidate = |(id, worker): (u64, &Worker)| Candidate {
                local: worker.is_local,
                concurrency: worker.slots,
                ..Candidate::new(InstanceId { node, id })
            };
            let candidates: Vec<_> = (0..).zip(&self.scene.workers[..joined]).map(candidate).collect();
            self.balancers.iter_mut().for_each(|balancer| balancer.set(&candidates, self.start + until));
        }
    }

    fn report(&mut self, Event { node, worker, pick, latency, is_end }: Event, now: Instant) {
        let open = &mut self.workers[worker].open;
        let load = open.iter().sum();
        open[node] -= u32::from(is_end);

        let Some(pick) = pick else { return };
        let (balancer, is_late, latency) =
            (&mut self.balancers[node], latency >= DEADLINE, Duration::from_secs_f64(latency));
        match (is_end, is_late) {
            (false, _) => balancer.streaming(&pick, latency, now),
            (true, true) => balancer.finished(&pick, Outcome::Timeout, now),
            (true, false) => {
                balancer.finished(&pick, Outcome::Success { latency, load, health: ProviderHealth::Good }, now)
            }
        }
    }

    fn call(&mut self, node: usize, length: f64, now: f64) {
        let (worker, pick) = self.choose(node, now);
        let running = &mut self.workers[worker];
        running.open[node] += 1;
        let times = running.schedule(length, now);

        let mut end = Event { node, worker, pick, latency: DEADLINE.min(times.end - now), is_end: true };
        let first = self.scene.first_item.map(|part| times.start + part * running.worker.time - now);
        let key = |latency: f64, order| (Duration::from_secs_f64(now + latency), 2 * self.calls.len() + order);
        if let Some(latency) = first.filter(|first| *first <= end.latency) {
            self.events.insert(key(latency, 0), Event { latency, is_end: false, ..end });
            end.pick = pick.map(Pick::streaming);
        }
        self.events.insert(key(end.latency, 1), end);
        self.calls.push((worker, end.latency));
    }

    fn choose(&mut self, node: usize, now: f64) -> (usize, Option<Pick>) {
        self.turns[node] += 1;
        let mut in_turn = (0..self.joined).map(|skipped| (self.turns[node] + skipped) % self.joined);

        let worker = match self.rule {
            Rule::RoundRobin => in_turn.next(),
            Rule::LeastOutstanding => in_turn.min_by_key(|worker| self.workers[*worker].open[node]),
            Rule::Default => {
                let (balancer, now) = (&mut self.balancers[node], self.start + Duration::from_secs_f64(now));
                let pick = balancer.choose(Choice::default(), &[], now).expect("a timeout locks nobody out");
                balancer.started(&pick, now);
                return (pick.id.id as usize, Some(pick));
            }
        };
        (worker.expect("a worker has joined"), None)
    }
}

struct Figures {
    p99: f64,
    /// The shares of the calls that have failed, and that the first worker has got.
    failed: f64,
    first: f64,
}

fn measure(scene: &Scene, rule: Rule, calls: f64) -> Figures {
    let runs = (calls / (scene.rate * LENGTH)).ceil() as u64;
    let mut calls: Vec<_> = (0..runs).flat_map(|seed| Run::play(scene, rule, seed)).collect();
    let count = calls.len();

    Figures {
        failed: calls.iter().filter(|(_, time)| *time >= DEADLINE).count() as f64 / count as f64,
        first: calls.iter().filter(|(worker, _)| *worker == 0).count() as f64 / count as f64,
        p99: calls.select_nth_unstable_by(count * 99 / 100, |one, two| one.1.total_cmp(&two.1)).1.1,
    }
}

#[test]
fn the_default_is_about_as_good_as_the_better_simple_rule() {
    let calls = size(2_000.0, 20_000.0);
    println!("p99 and failed calls: default, round robin, least outstanding; the first worker's share by default");

    let mut worse = Vec::new();
    for scene in scenes() {
        let all = [Rule::Default, Rule::RoundRobin, Rule::LeastOutstanding].map(|rule| measure(&scene, rule, calls));
        let cells = all.each_ref().map(|one| format!("{:7.0} ms {:5.1} %", one.p99 * 1e3, one.failed * 1e2));
        let [default, turns, least] = all;
        println!("{:30} {} {:5.0} %", scene.name, cells.join(" "), default.first * 1e2);

        let is_slower = default.p99 > 1.2 * turns.p99.min(least.p99);
        let fails_more = default.failed > turns.failed.min(least.failed) + 0.01;
        if is_slower || fails_more || default.first < scene.favoured {
            worse.push(scene.name);
        }
    }
    assert!(worse.is_empty(), "{worse:?}");
}

#[test]
fn one_short_and_one_long_answer_do_not_decide_the_next_twenty_calls() {
    for is_stream in [false, true] {
        let start = Instant::now();
        let node = PeerId::from_public_key([1; 32]);
        let mut balancer = Balancer::new(BalanceConfig::default(), 1);
        balancer.set(&[0, 1].map(|id| Candidate::new(InstanceId { node, id })), start);
        let call = |balancer: &mut Balancer, now| {
            let pick = balancer.choose(Choice::default(), &[], now).expect("there are two");
            balancer.started(&pick, now);
            pick
        };

        let (short, long) = (Duration::from_millis(100), Duration::from_secs(10));
        for (mut pick, latency) in [short, long].map(|latency| (call(&mut balancer, start), latency)) {
            if is_stream {
                balancer.streaming(&pick, short, start + short);
                pick = pick.streaming();
            }
            balancer.finished(
                &pick,
                Outcome::Success { latency, load: 1, health: ProviderHealth::Good },
                start + latency,
            );
        }

        let slowest = balancer.snapshot(start + long).iter().filter_map(|view| view.latency).max();
        assert_eq!(slowest < Some(2 * short), is_stream, "a stream counts until its first item");
        assert_eq!((0..20).filter(|_| call(&mut balancer, start + long).id.id == 0).count(), 10);
    }
}
