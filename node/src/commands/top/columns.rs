//! The columns of each table, with the rank by which narrow screens hide them.

use super::table::{Column, number, text};

pub(super) const OVERVIEW: [Column; 11] = [
    text("NODE", 0),
    text("REGION", 4),
    text("STATE", 0),
    number("CLIENTS", 5),
    number("PUB/s", 1),
    number("DELIV/s", 1),
    number("CALLS/s", 2),
    number("DROP/s", 3),
    number("P50", 4),
    number("P95", 6),
    number("P99", 3),
];

pub(super) const NODES: [Column; 15] = [
    text("NODE", 0),
    text("REGION", 3),
    text("STATE", 0),
    number("UP", 4),
    number("CLIENTS", 2),
    number("SUBS", 2),
    number("MEMORY", 3),
    number("PUB/s", 1),
    number("DELIV/s", 1),
    number("FORW/s", 2),
    number("DROP/s", 3),
    number("IN/s", 5),
    number("OUT/s", 5),
    number("DELIV P99", 6),
    text("FAILING", 7),
];

pub(super) const USAGE: [Column; 10] = [
    text("NODE", 0),
    number("CPU", 0),
    number("CPU LIMIT", 3),
    number("CPU WAIT", 1),
    number("BUSY %", 1),
    number("LONGEST WAIT", 0),
    number("MEMORY", 0),
    number("MEMORY LIMIT", 3),
    number("MEMORY %", 2),
    number("LOG LOST", 4),
];

pub(super) const LINKS: [Column; 6] =
    [text("FROM", 0), text("TO", 0), text("PATH", 0), number("RTT", 1), number("SENT/s", 0), number("RECEIVED/s", 1)];

pub(super) const TOPICS: [Column; 9] = [
    text("TOPIC", 0),
    number("RUNS/s", 1),
    number("MESSAGES", 1),
    number("FAILED", 2),
    number("P50", 3),
    number("P99", 2),
    number("LISTENERS", 1),
    number("PUBLISHED", 4),
    number("UNHEARD", 2),
];

pub(super) const PROCEDURES: [Column; 9] = [
    text("PROCEDURE", 0),
    number("CALLS/s", 1),
    number("CALLS", 1),
    number("FAILED", 1),
    number("P50", 2),
    number("P95", 3),
    number("P99", 2),
    number("INSTANCES", 2),
    number("NODES", 4),
];

pub(super) const PROVIDERS: [Column; 7] = [
    text("PROVIDER", 0),
    number("CALLS/s", 1),
    number("CALLS", 1),
    number("FAILED", 1),
    number("P50", 2),
    number("P95", 3),
    number("P99", 2),
];

pub(super) const SLOW: [Column; 8] = [
    text("NODE", 0),
    text("CLIENT", 1),
    text("PEER", 3),
    text("NAME", 2),
    text("PATTERN", 0),
    number("QUEUED", 1),
    number("FULL %", 0),
    number("MISSED", 0),
];

pub(super) const CLIENTS: [Column; 6] = [
    text("NODE", 0),
    text("REGION", 2),
    number("CLIENTS", 0),
    number("SUBSCRIPTIONS", 0),
    number("SLOW", 0),
    number("DELIV P99", 1),
];

pub(super) const QUEUES: [Column; 5] =
    [text("NODE", 0), text("QUEUE", 0), number("DEPTH", 1), number("CAPACITY", 1), number("FULL %", 0)];

pub(super) const DROPS: [Column; 3] = [text("NODE", 0), text("REASON", 0), number("DROPPED", 0)];

pub(super) const EVENTS: [Column; 10] = [
    text("TIME UTC", 0),
    text("NODE", 1),
    text("REGION", 5),
    text("KIND", 2),
    text("NAME", 0),
    number("MSGS", 3),
    number("TO", 6),
    text("PROVIDER", 4),
    text("OUTCOME", 0),
    number("LATENCY", 1),
];

pub(super) const CONNECTIONS: [Column; 8] = [
    text("NODE", 0),
    text("NAME", 0),
    text("PROTOCOL", 1),
    text("ACCESS NAME", 1),
    text("FROM", 3),
    number("SUBS", 4),
    number("QUEUED", 2),
    number("MISSED", 0),
];

pub(super) const THINNED: [Column; 4] = [text("TOPIC", 0), text("NODE", 1), number("WANTED", 0), number("THINNED", 0)];

pub(super) const STREAMS: [Column; 5] =
    [text("STREAM", 0), text("KIND", 1), number("MESSAGES", 0), number("SIZE", 0), number("CONSUMERS", 2)];

pub(super) const CONSUMERS: [Column; 5] =
    [text("STREAM", 0), text("CONSUMER", 0), number("LAG", 0), number("RETRYING", 2), number("DEAD", 1)];

pub(super) const REPLICAS: [Column; 4] =
    [text("NODE", 0), text("STATE", 0), number("BEHIND", 0), number("DISK LEFT", 0)];
