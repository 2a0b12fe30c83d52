//! Persistent sessions on three nodes beside a stream, in virtual time. A seed decides all that happens.
//!
//! The sessions are the real codec, with its records, ranks, merges, replays and claims. The mesh, the store and the
//! timing of backups are a model. `docs/internals/simulation.md` says how to run it.

mod client;
mod node;
mod promise;
mod world;

use std::ops::Range;

use self::world::World;
use crate::size::size;

/// The length of one step, in milliseconds.
const STEP_MS: u64 = 200;

/// The generator is `SplitMix64`.
#[derive(Debug)]
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        (!choices.is_empty()).then(|| choices[self.below(choices.len() as u64) as usize])
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("SINEW_SEEDS") else {
        return 0..size(12, 48);
    };

    let number = |text: &str| text.parse::<u64>().expect("SINEW_SEEDS is FROM..TO, or one seed");
    text.split_once("..").map_or_else(|| number(&text)..number(&text) + 1, |(from, to)| number(from)..number(to))
}

#[test]
fn sessions_keep_their_promise() {
    let broken = |seed| promise::check(&World::run(seed)).err().map(|breach| format!("SINEW_SEEDS={seed}: {breach}"));
    let breaches: Vec<_> = seeds().filter_map(broken).inspect(|breach| println!("{breach}")).collect();
    assert!(breaches.is_empty(), "{} seeds have failed", breaches.len());
}

#[test]
fn rare_runs_keep_the_promise_too() {
    let runs = [
        (70, "a returning copy with a fast clock has queued messages of QoS 2 that were replayed"),
        (1_219, "a returning copy has queued shared messages that were replayed"),
        (1_591, "one member has queued what another member replays"),
        (4_789, "a withdrawn message comes twice to a session whose queue is full"),
        (5_759, "a node crashes while a message with a future date is in flight"),
        (7_799, "a copy from a node with a fast clock has a message of QoS 2 that was sent"),
        (10_949, "a node sends a message of QoS 2 and crashes while its backup node has a copy"),
        (13_541, "the store fails during a replay while an old message waits"),
        (17_579, "the second copy of a withdrawn message waits while its client is offline"),
        (18_850, "a cut-off node sends an old message, and its backup does not know"),
        (19_644, "a session with a full queue moves twice, soon after the first election"),
        (34_511, "a copy with a slow clock's guessed date merges with the original of a shared subscription"),
        (34_529, "a copy with a slow clock's guessed date merges during a replay"),
        (38_609, "an old message with a future date waits while its client is offline"),
        (50_835, "the second copy of a withdrawn message comes just before the gap closes"),
        (56_595, "a queue overflows after an election, and the session moves at once"),
        (100_889, "a member reads its gap on a node with a slow clock, before the node has the store's date"),
        (104_705, "a new copy reads from before its subscription, before the node has the store's date"),
        (112_895, "a node with a slow clock dates a fault, and the member then moves"),
        (114_011, "a fast clock makes a message of QoS 2 look newer than the crash of the node that has sent it"),
        (221_849, "a fast clock dates a queued message, and the client returns at that date"),
    ];
    for (seed, story) in runs {
        assert_eq!(promise::check(&World::run(seed)), Ok(()), "SINEW_SEEDS={seed}: {story}");
    }
}
