//! The paths that every message takes. `benches/instructions` counts what the processor executes for them.
//!
//! Each is repeated, so that one cache that grows or one random seed of a hash map is lost in the count.

#[path = "../parts/access_list.rs"]
mod access_list;
#[path = "../parts/pair.rs"]
mod pair;

use std::hint::black_box;
use std::time::Instant;

use bytes::BytesMut;
use gungraun::prelude::*;
use sinew_access::Permit;
use sinew_connection::WriteBatch;
use sinew_topic::{Pattern, PatternTrie, Topic};
use sinew_wire::entry::{self, Entries, Entry, EntryLimits};
use sinew_wire::publish::{self, PublishHeader};
use sinew_wire::{FrameHeader, FrameLimits, HEADER_LEN};
use tokio::runtime::Runtime;

use self::pair::{Pair, restricted};

const REPEAT: usize = 200;

/// A node's publish path with everything in it that the first message makes.
struct Node {
    runtime: Runtime,
    pair: Pair,
    topics: Vec<Topic>,
    batch: WriteBatch,
}

/// Runs of so many messages, on one topic again and again or each on a new one.
fn node(messages: u32, topics: usize, permit: Permit) -> Node {
    let runtime = Runtime::new().expect("a runtime");
    let guard = runtime.enter();
    let mut pair = Pair::new("sensors.*.temperature", messages, permit);
    drop(guard);
    let topic = |number| Topic::parse(&format!("sensors.room-{number}.temperature")).expect("a valid topic");
    let mut batch = WriteBatch::default();
    pair.pass(&topic(topics), &mut batch, Instant::now());
    let topics: Vec<_> = (0..topics).map(topic).collect();
    if let [only] = topics.as_slice() {
        fill_allocator_cache();
        pair.pass(only, &mut batch, Instant::now());
    }
    Node { runtime, pair, topics, batch }
}

/// Puts blocks of every small size into glibc's per-thread cache. Otherwise a slightly larger block that the setup has
/// freed can serve one allocation in every pass, on a path that takes 260 instructions more.
fn fill_allocator_cache() {
    let sizes = (24..=1_032).step_by(16).flat_map(|size| [size; 64]);
    black_box(sizes.map(Vec::<u8>::with_capacity).collect::<Vec<_>>());
}

// From the reader to the writer: plan, match where the topic is new, queue, header, batch.
#[library_benchmark]
#[bench::one_message(node(1, 1, Permit::unrestricted()))]
#[bench::with_access_list(node(1, 1, restricted().expect("the list admits the client")))]
#[bench::run_of_480(node(480, 1, Permit::unrestricted()))]
#[bench::new_topics(node(1, REPEAT, Permit::unrestricted()))]
fn publish_to_deliver(mut node: Node) -> Node {
    let now = Instant::now();
    let guard = node.runtime.enter();
    for topic in node.topics.iter().cycle().take(REPEAT) {
        node.pair.pass(topic, &mut node.batch, now);
    }
    drop(guard);
    node
}

/// A publish frame as it comes from a link.
fn frame(messages: u32) -> BytesMut {
    let mut entries = BytesMut::new();
    for _ in 0..messages {
        Entry { id: b"", headers: b"", payload: &[7; 128] }.encode(&mut entries);
    }
    let header = PublishHeader {
        flags: publish::Flags::default(),
        topic: "sensors.kitchen.temperature",
        messages,
        first_seq: 1,
        ttl_ms: 0,
        deadline_ms: 0,
        entries_len: entries.len().try_into().expect("a run is small"),
    };
    let mut frame = BytesMut::new();
    header.encode(entries.len(), &mut frame);
    frame.extend_from_slice(&entries);
    frame
}

#[library_benchmark]
#[bench::one_message(frame(1))]
#[bench::run_of_480(frame(480))]
fn decode(frame: BytesMut) -> BytesMut {
    let (frame_limits, entry_limits) = (FrameLimits::default(), EntryLimits::default());
    for _ in 0..REPEAT {
        let frame = black_box(&frame);
        let header = frame.first_chunk::<HEADER_LEN>().expect("a frame has a header");
        black_box(FrameHeader::decode(*header, &frame_limits).expect("valid"));
        let (header, entries) = PublishHeader::decode(&frame[HEADER_LEN..]).expect("valid");
        black_box(header);
        black_box(entry::validate(entries, &entry_limits).expect("valid"));
        black_box(Entries::new(entries).map(|(at, entry)| at ^ entry.payload.len()).sum::<usize>());
    }
    frame
}

/// 10,000 patterns, every tenth with a wildcard, and topics that one to three of them match.
fn patterns() -> (PatternTrie<u32>, Vec<String>) {
    let mut trie = PatternTrie::new();
    let name = |n: u32| format!("plant.site-{}.device-{n}.temperature", n / 20);
    for n in 0..10_000 {
        let pattern = match n % 20 {
            0 => format!("plant.site-{}.>", n / 20),
            10 => format!("plant.*.device-{n}.*"),
            _ => name(n),
        };
        trie.insert(&Pattern::parse(&pattern).expect("valid"), n);
    }
    (trie, (0..10_000).step_by(10_000 / REPEAT).map(name).collect())
}

#[library_benchmark]
#[bench::of_10_000(patterns())]
fn match_topic((trie, topics): (PatternTrie<u32>, Vec<String>)) -> (PatternTrie<u32>, Vec<String>) {
    for topic in &topics {
        trie.for_each_match(black_box(topic), |value| {
            black_box(value);
        });
    }
    (trie, topics)
}

library_benchmark_group!(name = paths, benchmarks = [publish_to_deliver, decode, match_topic]);
main!(library_benchmark_groups = paths);
