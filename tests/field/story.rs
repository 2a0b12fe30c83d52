//! The realm and the events that a seed picks. They do not depend on what the nodes do.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};

use crate::kernel::clock::now;
use crate::network::{HostId, Link};
use crate::plan::{Plan, Store};
use crate::realm::Realm;
use crate::runner::{describe, variable};

/// An outage of hours takes too much CPU time in a larger realm or with a store, which get one of 20 minutes.
const MOST_NODES_FOR_HOURS: usize = 6;

/// A store needs about as much CPU time as all else, so only small realms get one.
const MOST_NODES_WITH_STORE: usize = 8;

/// Adds the steps of an event to a story, and returns how many seconds the event takes.
type Event = fn(&mut Story) -> f64;

const EVENTS: &[(&str, Event)] = &[
    ("crash", |story| story.stop_and_start(Realm::kill)),
    ("power-cut", |story| story.stop_and_start(Realm::cut_power)),
    ("drain", |story| story.stop_and_start(Realm::drain)),
    ("crash-loop", Story::crash_loop),
    ("rolling-restart", Story::rolling_restart),
    ("freeze", Story::freeze),
    ("dropout", Story::dropout),
    ("flicker", Story::flicker),
    ("partition", Story::partition),
    ("one-way", Story::one_way),
    ("lonely-restart", Story::lonely_restart),
    ("outage", Story::outage),
    ("new-device", Story::new_device),
    ("revoke", Story::revoke),
];

/// Each story with a store may have one of these too.
const STORE_EVENTS: &[(&str, Event)] = &[("empty-disk", Story::empty_disk), ("blackout", Story::blackout)];

type Step = Box<dyn FnOnce(&mut Realm)>;

struct Story {
    plan: Plan,
    random: SmallRng,
    /// When the current event begins.
    time: Duration,
    steps: Vec<(Duration, Step)>,
    /// The hosts that start only with an event `new-device`.
    new_devices: Vec<HostId>,
    has_revoked: bool,
}

/// Plays the story of a seed.
pub(crate) fn play(seed: u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut plan = Plan::random(&mut random);
    choose_relays(&mut plan, &mut SmallRng::seed_from_u64(!seed));
    choose_far_link(&mut plan, &mut SmallRng::seed_from_u64(seed.rotate_left(32) ^ 1));
    let mut events = choose_events(&mut random);
    choose_store(&mut plan, &mut events, &mut SmallRng::seed_from_u64(seed.rotate_left(32) ^ 2));
    describe(format_args!("{plan}: {}", events.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")));

    let count = plan.hosts.len();
    let late = events.iter().filter(|(name, _)| *name == "new-device").count().min(count - 2);
    let mut realm = Realm::new(plan.clone());
    realm.start_all(0..count - late);

    let new_devices = (count - late..count).collect();
    let time = now() + Duration::from_secs(60);
    let mut story = Story { plan, random, time, steps: Vec::new(), new_devices, has_revoked: false };
    for (_, event) in events {
        let length = event(&mut story);

        // Every third event begins before the last one has ended.
        let pause =
            if story.random.random_bool(0.33) { story.seconds(0.0, length) } else { length + story.seconds(1.0, 60.0) };
        story.time += Duration::from_secs_f64(pause);
    }

    story.at(0.0, |_| {});
    story.steps.sort_by_key(|(time, _)| *time);
    for (time, step) in story.steps {
        realm.run_for(time.saturating_sub(now()));
        step(&mut realm);
    }
    realm.finish();
}

/// Half of the public servers have the default settings, without `mesh.relay_server`.
fn choose_relays(plan: &mut Plan, random: &mut SmallRng) {
    for host in &mut plan.hosts {
        host.is_relay &= random.random_bool(0.5);
    }
}

/// In a small realm without large values, every third thin link has only 64 kbit/s, and a round trip of 600 ms.
fn choose_far_link(plan: &mut Plan, random: &mut SmallRng) {
    let is_possible = plan.hosts.len() <= MOST_NODES_FOR_HOURS && plan.large_values == 0;
    let robot = plan.hosts.last_mut().expect("there are hosts");

    if is_possible && robot.link.bits_per_second < 1_000_000 && random.random_bool(0.33) {
        robot.link = Link { delay: Duration::from_millis(300), ..Link::radio(64) };
    }
}

/// Half of the small realms with seeds have a store, on one host or on three. The robot has no replica.
fn choose_store(plan: &mut Plan, events: &mut Vec<(&'static str, Event)>, random: &mut SmallRng) {
    let count = plan.hosts.len();
    if count > MOST_NODES_WITH_STORE || plan.bootstrap.is_empty() || random.random_bool(0.5) {
        return;
    }

    // Every third stream is declared during the faults.
    let declared_from = Duration::from_secs(if random.random_bool(0.33) { random.random_range(60..120) } else { 0 });
    let new_devices = events.iter().filter(|(name, _)| *name == "new-device").count();
    let replicas = if count > 3 + new_devices && random.random_bool(0.7) { 3 } else { 1 };
    plan.add_store(Store { declared_from, is_expected: random.random_bool(0.3), ..Store::default() }, 0..replicas);

    if declared_from.is_zero() {
        let event = *STORE_EVENTS.choose(random).expect("is not empty");
        events.insert(random.random_range(0..=events.len()), event);
    }
}

fn choose_events(random: &mut SmallRng) -> Vec<(&'static str, Event)> {
    let find = |name: &str| {
        *EVENTS.iter().find(|event| event.0 == name.trim()).unwrap_or_else(|| panic!("no event is named {name}"))
    };
    let allowed: Vec<_> = variable::<String>("SINEW_EVENTS")
        .map_or_else(|| EVENTS.to_vec(), |names| names.split(',').map(find).collect());

    let rounds = variable("SINEW_ROUNDS").unwrap_or(2);
    (0..rounds).map(|_| *allowed.choose(random).expect("is not empty")).collect()
}

impl Story {
    /// Adds a step, this many seconds after the beginning of the current event.
    fn at(&mut self, seconds: f64, step: impl FnOnce(&mut Realm) + 'static) {
        self.steps.push((self.time + Duration::from_secs_f64(seconds), Box::new(step)));
    }

    /// Short times are as likely as long ones, by their logarithm.
    fn seconds(&mut self, least: f64, most: f64) -> f64 {
        self.random.random_range((1.0 + least).ln()..=(1.0 + most).ln()).exp() - 1.0
    }

    fn hosts(&self) -> impl Iterator<Item = HostId> + use<'_> {
        (0..self.plan.hosts.len()).filter(|host| !self.new_devices.contains(host))
    }

    /// The first host and the last one have roles of their own, and are chosen more often.
    fn host(&mut self) -> HostId {
        let hosts: Vec<_> = self.hosts().collect();
        let any = *hosts.choose(&mut self.random).expect("is not empty");
        *[hosts[0], hosts[hosts.len() - 1], any, any].choose(&mut self.random).expect("is not empty")
    }

    /// One host, or up to half of them.
    fn side(&mut self) -> Vec<HostId> {
        if self.random.random_bool(0.5) {
            return vec![self.host()];
        }

        let hosts: Vec<_> = self.hosts().collect();
        let count = self.random.random_range(1..=hosts.len() / 2);
        hosts.into_iter().sample(&mut self.random, count)
    }

    fn stop_and_start(&mut self, stop: fn(&mut Realm, HostId)) -> f64 {
        let length = self.seconds(0.1, 200.0);

        for host in self.side() {
            self.at(0.0, move |realm| stop(realm, host));
            self.at(length, move |realm| realm.start(host));
        }
        length
    }

    fn crash_loop(&mut self) -> f64 {
        let host = self.host();
        let mut time = 0.0;

        for _ in 0..self.random.random_range(3..=6) {
            self.at(time, move |realm| realm.kill(host));
            self.at(time + 1.0, move |realm| realm.start(host));
            time += self.seconds(2.0, 30.0);
        }
        time
    }

    fn rolling_restart(&mut self) -> f64 {
        let hosts: Vec<_> = self.hosts().collect();
        let interval = self.seconds(2.0, 10.0);

        for (position, host) in hosts.iter().copied().enumerate() {
            self.at(position as f64 * interval, move |realm| {
                realm.drain(host);
                realm.start(host);
            });
        }
        hosts.len() as f64 * interval
    }

    fn freeze(&mut self) -> f64 {
        let host = self.host();
        let length = self.seconds(0.5, 200.0);

        self.at(0.0, move |realm| realm.freeze(host, true));
        self.at(length, move |realm| realm.freeze(host, false));
        length
    }

    fn dropout(&mut self) -> f64 {
        let host = self.host();
        let length = self.seconds(0.5, 200.0);

        self.drop_out(host, 0.0, length);
        length
    }

    /// A dropout that ends the links, and then short ones, as at the edge of a radio's range.
    fn flicker(&mut self) -> f64 {
        let host = self.host();
        let mut time = 0.0;

        for round in 0..24 {
            let length = if round % 8 == 0 { self.seconds(10.0, 20.0) } else { self.seconds(1.5, 3.5) };
            self.drop_out(host, time, length);
            time += length + self.seconds(0.5, 2.0);
        }
        time
    }

    fn drop_out(&mut self, host: HostId, from: f64, length: f64) {
        self.at(from, move |realm| realm.set_in_range(host, false));
        self.at(from + length, move |realm| realm.set_in_range(host, true));
    }

    fn partition(&mut self) -> f64 {
        let length = self.seconds(2.0, 400.0);
        self.split(length)
    }

    fn split(&mut self, length: f64) -> f64 {
        let side = self.side();

        self.at(0.0, move |realm| realm.partition(&side));
        self.at(length, Realm::heal);
        length
    }

    fn one_way(&mut self) -> f64 {
        let side = self.side();
        let is_deaf: bool = self.random.random();
        let length = self.seconds(2.0, 200.0);

        self.at(0.0, move |realm| {
            let others = realm.all_but(&side);
            if is_deaf { realm.cut(&others, &side) } else { realm.cut(&side, &others) }
        });
        self.at(length, Realm::heal);
        length
    }

    /// A host restarts, and cannot reach the others for a while.
    fn lonely_restart(&mut self) -> f64 {
        let host = self.host();
        let stop = if self.random.random() { Realm::drain } else { Realm::cut_power };
        let down = self.seconds(5.0, 60.0);
        let length = down + self.seconds(20.0, 300.0);

        self.at(0.0, move |realm| stop(realm, host));
        self.at(down, move |realm| {
            realm.partition(&[host]);
            realm.start(host);
        });
        self.at(length, Realm::heal);
        length
    }

    /// A partition, or a host that is off, for longer than any timer of a node.
    fn outage(&mut self) -> f64 {
        let may_take_hours = self.plan.hosts.len() <= MOST_NODES_FOR_HOURS && self.plan.store.is_none();
        let length = if may_take_hours { self.seconds(1_200.0, 10_800.0) } else { 1_200.0 };
        if self.random.random_bool(0.7) {
            return self.split(length);
        }

        let host = self.host();
        self.at(0.0, move |realm| realm.cut_power(host));
        self.at(length, move |realm| realm.start(host));
        length
    }

    fn new_device(&mut self) -> f64 {
        if let Some(host) = self.new_devices.pop() {
            self.at(0.0, move |realm| realm.start(host));
        }
        30.0
    }

    /// All hosts lose power at once.
    fn blackout(&mut self) -> f64 {
        let length = self.seconds(1.0, 60.0);

        for host in self.hosts().collect::<Vec<_>>() {
            let start = self.seconds(0.1, length);
            self.at(0.0, move |realm| realm.cut_power(host));
            self.at(start, move |realm| realm.start(host));
        }
        length
    }

    /// A host returns with an empty disk, and is cut off at first. The store can spare its replica.
    fn empty_disk(&mut self) -> f64 {
        let host = self.host();
        let is_only_replica = self.plan.replicas().eq([host]);
        let host = if is_only_replica { host + 1 } else { host };
        let length = self.seconds(1.0, 120.0);

        self.at(0.0, move |realm| {
            realm.erase_disk(host);
            realm.partition(&[host]);
            realm.start(host);
        });
        self.at(length, Realm::heal);
        length
    }

    /// The realm loses at most one device, and keeps its bootstrap hosts, its replicas and two members.
    fn revoke(&mut self) -> f64 {
        let hosts: Vec<_> = self.hosts().collect();
        let kept = self.plan.bootstrap.len().max(self.plan.replicas().count()).max(2);
        let device = hosts.iter().copied().skip(kept).choose(&mut self.random);

        if let Some(device) = device.filter(|_| !std::mem::replace(&mut self.has_revoked, true)) {
            let through = self.random.random_range(0..2);
            self.at(0.0, move |realm| realm.revoke(device, through));
        }
        60.0
    }
}
