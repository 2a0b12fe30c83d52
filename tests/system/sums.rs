//! Received + missed = sent, for every subscriber whose node lives: a mesh of real processes, in which nodes and subscribers
//! are stopped, cut off, flooded and killed in an order that a seed decides, on a network that is by turns slow, far,
//! lossy, partly connected or without IPv4.
//!
//! In CI it runs for a short while. By hand, for longer and with a seed of its own:
//!
//! ```sh
//! SINEW_SUMS_SECS=1800 SINEW_SUMS_SEED=7 cargo test -p sinew-system-tests --features root --test system sums -- --nocapture
//! ```

use std::time::{Duration, Instant};

use crate::driver::{Condition, Fault, Mesh};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_system_tests::Line;

/// Nodes of the mesh.
const NODES: usize = 4;

fn setting(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

#[tokio::test(flavor = "multi_thread")]
async fn received_and_missed_are_what_was_sent() -> Result<()> {
    let seed = setting("SINEW_SUMS_SEED", 1);
    let lasting = Duration::from_secs(setting("SINEW_SUMS_SECS", 40));
    println!("seed {seed}, {lasting:?}");
    let mut chance = StdRng::seed_from_u64(seed);
    let mut mesh = Mesh::start(NODES).await?;
    let begin = Instant::now();
    // Each kind once, in an order of the seed, and then whatever comes.
    let mut first = Fault::kinds();
    while !first.is_empty() || begin.elapsed() < lasting {
        let kind = if first.is_empty() {
            Fault::kinds()[chance.random_range(0..Fault::kinds().len())]
        } else {
            first.swap_remove(chance.random_range(0..first.len()))
        };
        let longest = (lasting / 4).clamp(Duration::from_secs(6), Duration::from_secs(90));
        mesh.suffer(kind, &mut chance, longest).await?;
        mesh.sums_hold().await?;
    }
    mesh.end().await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_message_arrives_with_three_pairs_of_five_nodes_cut() -> Result<()> {
    all_arrives_under(Condition::PairsCut(3), 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_message_arrives_over_a_slow_far_and_lossy_line() -> Result<()> {
    let line = Line { round_trip: Duration::from_millis(600), kilobits: 256, loss: 2 };
    all_arrives_under(Condition::Behind(line), 3).await
}

/// The sums are exact while the paths settle, and from then on nothing is missed.
async fn all_arrives_under(condition: Condition, nodes: usize) -> Result<()> {
    let seed = setting("SINEW_SUMS_SEED", 1);
    println!("seed {seed}, {condition:?}");
    let mut mesh = Mesh::start(nodes).await?;
    mesh.impose(condition, 0, &mut StdRng::seed_from_u64(seed))?;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(4)).await;
        mesh.sums_hold().await?;
    }
    mesh.all_arrives(Duration::from_secs(setting("SINEW_SUMS_SECS", 15)), 2_000).await?;
    mesh.end().await
}
