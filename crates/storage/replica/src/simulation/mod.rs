//! The real store of several nodes in virtual time, with clients and seeded faults.
//!
//! `docs/internals/simulation.md` has the rules, and the environment variables that choose and show runs.

mod ahead;
mod catalog;
mod clients;
mod dice;
mod events;
mod hardware;
mod history;
mod mesh;
mod node;
mod old_log;
mod operator;
mod process;
mod setup;
mod sites;
mod trace;
mod wires;
mod world;

use std::ops::Range;
use std::panic::catch_unwind;
use std::process::Command;
use std::{env, thread};

use sinew_connection::clock;

use self::dice::Dice;
use self::events::{EVENTS, Event};
use self::setup::Setup;
use self::world::World;
use crate::bugs::{Bug, PLANTED};
use crate::size::size;

/// Runs a seed with `rounds` of these events. Returns a line with its digest, or with the rule that it has broken.
#[expect(clippy::disallowed_methods, reason = "the clock, the digest and the planted bug belong to a run's thread")]
fn simulate(seed: u64, choice: &[Event], rounds: u64, bug: Option<Bug>) -> Result<String, String> {
    let dice = Dice::new(seed);
    // Consecutive seeds have all events between them.
    let mut events = vec![choice[seed as usize % choice.len()]];
    events.extend((1..rounds).map(|_| dice.pick(choice)));
    // Their stricter rule holds only until the first fault.
    events.sort_by_key(|event| !event.is_ordinary);

    let names = events.iter().map(|event| event.name).collect::<Vec<_>>().join(", ");
    let rest = dice.any();
    let thread = thread::Builder::new().name(format!("seed {seed}")).spawn(move || {
        let _printing = env::var("SINEW_TRACE").ok().map(|filter| trace::print(&filter));
        PLANTED.set(bug);
        sinew_observe::unalign_ticks();

        let result = catch_unwind(|| run(Dice::new(rest), &events));
        let head = format!("seed {seed} ({names}) at {}", trace::place());
        match result {
            Ok(messages) => Ok(format!("{head}: {messages} messages, trace {:016x}", trace::digest())),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
                Err(format!("{head}: FAILED: {}", text.unwrap_or("panic")))
            }
        }
    });
    thread.unwrap().join().unwrap()
}

/// Returns the number of messages.
fn run(dice: Dice, events: &[Event]) -> usize {
    let suits = |setup: &Setup| events.iter().all(|event| setup.replicas >= event.least_replicas);
    let setup = std::iter::repeat_with(|| Setup::new(&dice)).find(suits).unwrap();
    tracing::info!(?setup);

    let mut world = World::new(dice, setup);
    world.history().is_ordinary = true;
    world.found();
    world.recover();

    for event in events {
        tracing::info!(event = event.name);
        world.history().is_ordinary &= event.is_ordinary;
        world.stir();
        (event.happen)(&mut world);
        world.recover();
    }

    world.audit();
    world.history().sent()
}

fn number(variable: &str) -> Option<u64> {
    Some(env::var(variable).ok()?.parse().unwrap_or_else(|_| panic!("{variable} is a number")))
}

fn seeds() -> Range<u64> {
    let Ok(text) = env::var("SINEW_SEEDS") else {
        let count = size(1, EVENTS.len() as u64);
        return 0..number("SINEW_SECONDS").map_or(count, |_| u64::MAX);
    };

    let parse = |text: &str| text.parse::<u64>().expect("SINEW_SEEDS is FROM..TO, or one seed");
    text.split_once("..").map_or_else(|| parse(&text)..parse(&text) + 1, |(from, to)| parse(from)..parse(to))
}

fn events_named(names: &str) -> Vec<Event> {
    let all: Vec<_> = EVENTS.iter().map(|event| event.name).collect();
    let find = |name| all.iter().position(|it| *it == name).unwrap_or_else(|| panic!("`{name}` is not among {all:?}"));
    names.split(',').map(|name| EVENTS[find(name)]).collect()
}

#[test]
fn the_store_keeps_its_promises() {
    let events = env::var("SINEW_EVENTS").map_or_else(|_| EVENTS.to_vec(), |names| events_named(&names));
    let rounds = number("SINEW_ROUNDS").unwrap_or(2);
    let seconds = number("SINEW_SECONDS").unwrap_or(u64::MAX);
    let started = clock::now();

    let mut failed = Vec::new();
    for seed in seeds().take_while(|_| clock::since(started).as_secs() < seconds) {
        let (Ok(line) | Err(line)) = simulate(seed, &events, rounds, None).inspect_err(|_| failed.push(seed));
        println!("{line}");
    }
    assert!(failed.is_empty(), "seeds {failed:?} have failed; repeat one with SINEW_SEEDS=N SINEW_TRACE=info");
}

#[test]
#[ignore = "slow"]
fn a_seed_gives_the_same_trace_in_another_process() {
    let line = simulate(0, EVENTS, 3, None).unwrap();

    let mut other = Command::new(env::current_exe().unwrap());
    other.args(["the_store_keeps_its_promises", "--nocapture"]);
    other.env("SINEW_SEEDS", "0").env("SINEW_ROUNDS", "3").env_remove("SINEW_EVENTS");
    let printed = String::from_utf8(other.output().unwrap().stdout).unwrap();
    assert!(printed.contains(&line), "here: {line}\nthere: {printed}");
}

fn assert_loss_is_found(bug: Bug, event: &str) {
    let events = events_named(event);
    let found = (0..10).find_map(|seed| Some((seed, simulate(seed, &events, 1, Some(bug)).err()?)));

    let (seed, failure) = found.expect("a seed finds the bug");
    println!("{bug:?}: {failure}");
    assert!(failure.contains("is lost"), "{failure}");
    simulate(seed, &events, 1, None).expect("the seed passes without the bug");
}

#[test]
#[ignore = "slow"]
fn it_finds_a_plain_publish_that_is_given_up() {
    assert_loss_is_found(Bug::PlainPublishGivenUp, "lose-majority");
}

#[test]
#[ignore = "slow"]
fn it_finds_a_backup_that_counts_as_no_store() {
    assert_loss_is_found(Bug::BackupCountsAsNoStore, "restore");
}

#[test]
#[ignore = "slow"]
fn it_finds_a_new_node_that_acknowledges_at_once() {
    assert_loss_is_found(Bug::NewNodeAcknowledgesAtOnce, "join-in-outage");
}
