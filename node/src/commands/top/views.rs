//! Builds the tables of each view from a frame.

use std::collections::BTreeMap;

use sinew_live::frame::{Frame, Kind, Node, Row as Sums, Sample, Window, Windows};

use super::cells::{bad, dropping, fullness, latency, now, rate, size, state, table, unknown, whole};
use super::columns::{
    CLIENTS, DROPS, EVENTS, LINKS, NODES, OVERVIEW, PROCEDURES, PROVIDERS, QUEUES, SLOW, STREAMS, TOPICS, USAGE,
};
use super::inventory;
use super::names::Names;
use super::table::{Cell, Column, Row, Table, Tone};
use crate::human::{age, clean, clock, fill, short};

/// A tab of the screen. The variant name is its title.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum View {
    #[default]
    Overview,
    Nodes,
    Topics,
    Procedures,
    Clients,
    Queues,
    Events,
    Streams,
}

impl View {
    /// In the order of the keys 1 to 8.
    pub(super) const ALL: [Self; 8] = [
        Self::Overview,
        Self::Nodes,
        Self::Topics,
        Self::Procedures,
        Self::Clients,
        Self::Queues,
        Self::Events,
        Self::Streams,
    ];

    /// The sortable columns: those of the view's first table.
    pub(super) const fn columns(self) -> &'static [Column] {
        match self {
            Self::Overview => &OVERVIEW,
            Self::Nodes => &NODES,
            Self::Topics => &TOPICS,
            Self::Procedures => &PROCEDURES,
            Self::Clients => &SLOW,
            Self::Queues => &QUEUES,
            Self::Events => &EVENTS,
            Self::Streams => &STREAMS,
        }
    }

    /// Its tables, in the order of the frame.
    pub(super) fn tables(self, frame: &Frame, events: &[Sample], span: Span) -> Vec<Table> {
        let names = &Names::new(frame);
        let window = span.of(&frame.windows);
        match self {
            Self::Overview => vec![overview(names, frame, window)],
            Self::Nodes => vec![nodes(names, frame), usage(names, frame), links(names, frame)],
            Self::Topics => [topics(frame, window)].into_iter().chain(inventory::thinned(names, frame)).collect(),
            Self::Procedures => vec![procedures(frame, window), providers(names, window)],
            Self::Clients => vec![slow(names, frame), clients(names, frame), inventory::connections(names, frame)],
            Self::Queues => vec![queues(names, frame), drops(names, frame)],
            Self::Events => vec![feed(names, events)],
            Self::Streams => inventory::storage(frame),
        }
    }
}

/// The length of the aggregation window, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Span {
    One = 1,
    #[default]
    Ten = 10,
    Sixty = 60,
}

impl Span {
    pub(super) const fn next(self) -> Self {
        match self {
            Self::One => Self::Ten,
            Self::Ten => Self::Sixty,
            Self::Sixty => Self::One,
        }
    }

    pub(super) const fn of(self, windows: &Windows) -> &Window {
        match self {
            Self::One => &windows.one,
            Self::Ten => &windows.ten,
            Self::Sixty => &windows.sixty,
        }
    }

    pub(super) const fn seconds(self) -> u32 {
        self as u32
    }
}

/// A task that waits this long for a worker thread delays messages noticeably.
const LONG_WAIT_US: u64 = 250_000;

fn overview(names: &Names<'_>, frame: &Frame, window: &Window) -> Table {
    let sums: BTreeMap<&str, &Sums> = window.by_node.iter().map(|row| (row.key.as_str(), row)).collect();
    let row = |node: &Node| {
        let sums = sums.get(node.node.as_str());
        let wide = |us: fn(&Sums) -> Option<u32>| latency(sums.and_then(|row| us(row)).map(u64::from));
        Row {
            cells: vec![
                Cell::new(names.of(&node.node)),
                Cell::new(clean(&node.region)),
                state(node),
                now(node, whole(node.clients.into())),
                now(node, rate(node.rates.published)),
                now(node, rate(node.rates.delivered)),
                now(node, rate(node.rates.calls)),
                now(node, dropping(node.rates.dropped)),
                wide(|row| row.p50_us),
                wide(|row| row.p95_us),
                wide(|row| row.p99_us),
            ],
            more: node.node.clone(),
        }
    };
    table("Nodes", &OVERVIEW, frame.nodes.iter().map(row).collect(), "no node has reported yet")
}

fn nodes(names: &Names<'_>, frame: &Frame) -> Table {
    let row = |node: &Node| Row {
        cells: vec![
            Cell::new(names.of(&node.node)),
            Cell::new(clean(&node.region)),
            state(node),
            Cell::number(node.uptime_s as f64, age(node.uptime_s)),
            now(node, whole(node.clients.into())),
            now(node, whole(node.subscriptions.into())),
            size(node.memory as f64),
            now(node, rate(node.rates.published)),
            now(node, rate(node.rates.delivered)),
            now(node, rate(node.rates.forwarded)),
            now(node, dropping(node.rates.dropped)),
            now(node, size(node.rates.bytes_in)),
            now(node, size(node.rates.bytes_out)),
            now(node, latency(node.deliver_us.map(|deliver| deliver.p99))),
            Cell::new(clean(&node.failing.join(", "))).tone(Tone::Warning),
        ],
        more: node.node.clone(),
    };
    table("Nodes", &NODES, frame.nodes.iter().map(row).collect(), "no node has reported yet")
}

/// CPU and memory use.
fn usage(names: &Names<'_>, frame: &Frame) -> Table {
    let processors = |n: Option<f64>| n.map_or_else(unknown, |n| Cell::number(n, format!("{n:.2}")));
    let row = |node: &Node| {
        let usage = &node.usage;
        let full = usage.cpu.zip(usage.cpu_limit).is_some_and(|(cpu, limit)| cpu >= 0.9 * limit);
        let waits = usage.longest_wait_us >= Some(LONG_WAIT_US);
        Row {
            cells: vec![
                Cell::new(names.of(&node.node)),
                now(node, processors(usage.cpu).tone(if full { Tone::Warning } else { Tone::Plain })),
                now(node, processors(usage.cpu_limit)),
                now(node, processors(usage.cpu_wait)),
                now(node, usage.busy.map_or_else(unknown, |busy| fullness(busy * 100.0))),
                now(node, latency(usage.longest_wait_us).tone(if waits { Tone::Warning } else { Tone::Plain })),
                now(node, size(node.memory as f64)),
                now(node, usage.memory_limit.map_or_else(unknown, |limit| size(limit as f64))),
                now(node, usage.memory_limit.map_or_else(unknown, |limit| fullness(fill(node.memory, limit)))),
                now(node, usage.log_lost.map_or_else(unknown, whole)),
            ],
            more: node.node.clone(),
        }
    };
    table("Processors and memory", &USAGE, frame.nodes.iter().map(row).collect(), "no node has reported yet")
}

fn links(names: &Names<'_>, frame: &Frame) -> Table {
    let rows = frame.nodes.iter().flat_map(|node| {
        node.links.iter().map(|link| Row {
            cells: vec![
                Cell::new(names.of(&node.node)),
                Cell::new(names.of(&link.to)),
                Cell::new(clean(&link.path)),
                latency(link.rtt_us.map(u64::from)),
                rate(link.sent),
                rate(link.received),
            ],
            more: format!("{} {}", node.node, link.to),
        })
    });
    table("Links", &LINKS, rows.collect(), "no links: they are made when there is something to forward")
}

fn topics(frame: &Frame, window: &Window) -> Table {
    let known: BTreeMap<_, _> = frame.topics.iter().map(|topic| (topic.topic.as_str(), topic)).collect();
    let none = Sums::default();
    let mut unheard = BTreeMap::<&str, u64>::new();
    for on_node in &frame.unheard {
        let sum = unheard.entry(&on_node.row.topic).or_default();
        *sum = sum.saturating_add(on_node.row.messages);
    }
    let elsewhere = unheard.keys().copied().filter(|name| !known.contains_key(name));
    let quiet = frame.topics.iter().map(|topic| topic.topic.as_str()).chain(elsewhere);
    let quiet = quiet.filter(|name| !window.by_topic.iter().any(|row| row.key == *name)).map(|name| (name, &none));
    let rows = window.by_topic.iter().map(|row| (row.key.as_str(), row)).chain(quiet).map(|(name, sums)| {
        let topic = known.get(name);
        let told = |number: Option<u64>| number.map_or_else(unknown, whole);
        let in_realm = unheard.get(name).copied();
        let matched = topic.map(|topic| topic.matched).or_else(|| in_realm.map(|_| 0));
        let matched = told(matched).tone(if matched == Some(0) { Tone::Warning } else { Tone::Plain });
        Row {
            cells: vec![
                Cell::new(clean(name)),
                rate(sums.rate),
                whole(sums.messages),
                bad(sums.failed),
                latency(sums.p50_us.map(u64::from)),
                latency(sums.p99_us.map(u64::from)),
                matched,
                told(topic.map(|topic| topic.published)),
                told(topic.map(|topic| topic.unheard).max(in_realm)),
            ],
            more: String::new(),
        }
    });
    table("Topics", &TOPICS, rows.collect(), "nothing was published in this window")
}

fn called(first: Cell, sums: &Sums, more: String) -> Row {
    let cells = vec![
        first,
        rate(sums.rate),
        whole(sums.events),
        bad(sums.failed),
        latency(sums.p50_us.map(u64::from)),
        latency(sums.p95_us.map(u64::from)),
        latency(sums.p99_us.map(u64::from)),
    ];
    Row { cells, more }
}

fn procedures(frame: &Frame, window: &Window) -> Table {
    let services: BTreeMap<_, _> = frame.services.iter().map(|service| (service.name.as_str(), service)).collect();
    let none = Sums::default();
    let quiet = frame.services.iter().filter(|one| !window.by_procedure.iter().any(|row| row.key == one.name));
    let quiet = quiet.map(|service| (service.name.as_str(), &none));
    let rows = window.by_procedure.iter().map(|row| (row.key.as_str(), row)).chain(quiet).map(|(name, sums)| {
        let mut row = called(Cell::new(clean(name)), sums, String::new());
        let (instances, nodes) = services.get(name).map_or((0, 0), |service| (service.instances, service.nodes));
        row.cells.push(whole(instances).tone(if instances == 0 { Tone::Warning } else { Tone::Plain }));
        row.cells.push(whole(nodes));
        row
    });
    table("Procedures and services", &PROCEDURES, rows.collect(), "no service is announced")
}

fn providers(names: &Names<'_>, window: &Window) -> Table {
    let rows = window.by_provider.iter().map(|sums| called(Cell::new(names.of(&sums.key)), sums, sums.key.clone()));
    table("Providers", &PROVIDERS, rows.collect(), "no call was answered in this window")
}

fn slow(names: &Names<'_>, frame: &Frame) -> Table {
    let rows = frame.nodes.iter().flat_map(|node| {
        node.slow.iter().map(|slow| Row {
            cells: vec![
                Cell::new(names.of(&node.node)),
                Cell::new(clean(&slow.client)),
                Cell::new(short(&slow.peer)),
                Cell::new(clean(&slow.name)),
                Cell::new(clean(&slow.pattern)),
                whole(slow.queued),
                fullness(fill(slow.queued, slow.capacity)),
                bad(slow.missed),
            ],
            more: format!("{} {}", node.node, slow.peer),
        })
    });
    table("Slow subscribers", &SLOW, rows.collect(), "every subscriber keeps up")
}

fn clients(names: &Names<'_>, frame: &Frame) -> Table {
    let row = |node: &Node| Row {
        cells: vec![
            Cell::new(names.of(&node.node)),
            Cell::new(clean(&node.region)),
            now(node, whole(node.clients.into())),
            now(node, whole(node.subscriptions.into())),
            now(node, bad(node.slow.len() as u64)),
            now(node, latency(node.deliver_us.map(|deliver| deliver.p99))),
        ],
        more: node.node.clone(),
    };
    table("Clients", &CLIENTS, frame.nodes.iter().map(row).collect(), "no node has reported yet")
}

fn queues(names: &Names<'_>, frame: &Frame) -> Table {
    let of_nodes = frame.nodes.iter().flat_map(|node| {
        node.queues.iter().map(|queue| (node.node.as_str(), queue.queue.as_str(), queue.depth, queue.capacity))
    });
    let mut queues: Vec<_> = of_nodes.collect();
    queues.sort_by(|a, b| fill(b.2, b.3).total_cmp(&fill(a.2, a.3)));
    let row = |&(node, queue, depth, capacity): &(&str, &str, u64, u64)| Row {
        cells: vec![
            Cell::new(names.of(node)),
            Cell::new(clean(queue)),
            whole(depth),
            whole(capacity),
            fullness(fill(depth, capacity)),
        ],
        more: node.to_owned(),
    };
    table("Queues", &QUEUES, queues.iter().map(row).collect(), "no node has reported its queues yet")
}

fn drops(names: &Names<'_>, frame: &Frame) -> Table {
    let rows = frame.nodes.iter().flat_map(|node| {
        node.dropped.iter().map(|(reason, dropped)| Row {
            cells: vec![Cell::new(names.of(&node.node)), Cell::new(clean(reason)), bad(*dropped)],
            more: node.node.clone(),
        })
    });
    table("Drops since the start of each node", &DROPS, rows.collect(), "nothing was dropped")
}

fn feed(names: &Names<'_>, events: &[Sample]) -> Table {
    let row = |event: &Sample| {
        let tone = match &*event.outcome {
            "ok" => Tone::Plain,
            "unheard" => Tone::Dim,
            _ => Tone::Bad,
        };
        let kind = match event.kind {
            Kind::Publish => "publish",
            Kind::Call => "call",
        };
        Row {
            cells: vec![
                Cell::new(clock(event.time_ms)),
                Cell::new(names.of(&event.node)),
                Cell::new(clean(&event.region)),
                Cell::new(kind),
                Cell::new(clean(&event.name)),
                whole(event.messages.into()),
                whole(event.nodes.into()),
                Cell::new(event.provider.as_deref().map_or_else(|| "-".to_owned(), |node| names.of(node))),
                Cell::new(clean(&event.outcome)).tone(tone),
                latency(event.latency_us.map(u64::from)),
            ],
            more: format!("{} {} {}", event.id, event.node, event.provider.as_deref().unwrap_or_default()),
        }
    };
    table("Some of the last events, newest first", &EVENTS, events.iter().map(row).collect(), "nothing was routed yet")
}
