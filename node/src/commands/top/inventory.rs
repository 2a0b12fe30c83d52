//! The tables of connections, thinned topics and streams.

use std::time::Duration;

use sinew_live::frame::{Client, Consumer, Frame, OnNode, Replica, Stream, Thinned};

use super::cells::{bad, size, table, unknown, whole};
use super::columns::{CONNECTIONS, CONSUMERS, REPLICAS, STREAMS, THINNED};
use super::names::Names;
use super::table::{Cell, Row, Table, Tone};
use crate::human::clean;

fn text(text: &str) -> Cell {
    Cell::new(clean(if text.is_empty() { "-" } else { text }))
}

pub(super) fn connections(names: &Names<'_>, frame: &Frame) -> Table {
    let row = |OnNode { node, row }: &OnNode<Client>| Row {
        cells: vec![
            Cell::new(names.of(node)),
            text(&row.name),
            text(&row.protocol),
            text(&row.access_name),
            text(&row.remote),
            whole(row.subscriptions),
            whole(row.queued),
            bad(row.missed),
        ],
        more: node.clone(),
    };
    let rows = frame.clients.iter().map(row).collect();
    table("Connections, those furthest behind first", &CONNECTIONS, rows, "no node has reported a client")
}

/// `None` if no topic is thinned.
pub(super) fn thinned(names: &Names<'_>, frame: &Frame) -> Option<Table> {
    let row = |OnNode { node, row }: &OnNode<Thinned>| {
        let wanted = match row.every_ms {
            None => Cell::number(f64::INFINITY, "none"),
            Some(0) => Cell::number(0.0, "all"),
            Some(ms) => Cell::number(ms.into(), format!("{:?}", Duration::from_millis(ms.into()))),
        };
        Row {
            cells: vec![text(&row.topic), Cell::new(names.of(node)), wanted, whole(row.messages)],
            more: node.clone(),
        }
    };
    let rows: Vec<_> = frame.thinned.iter().map(row).collect();
    (!rows.is_empty()).then(|| table("Thinned at the subscribers' request, not dropped", &THINNED, rows, ""))
}

pub(super) fn storage(frame: &Frame) -> Vec<Table> {
    let storage = frame.storage.clone().unwrap_or_default();
    vec![
        table("Streams", &STREAMS, storage.streams.iter().map(stream).collect(), "no streams, buckets or queues"),
        table("Consumers", &CONSUMERS, storage.consumers.iter().map(consumer).collect(), "no consumers"),
        table("Replicas", &REPLICAS, storage.replicas.iter().map(replica).collect(), "no replica has reported"),
    ]
}

fn stream(it: &Stream) -> Row {
    let cells = vec![text(&it.name), text(&it.kind), whole(it.messages), size(it.bytes as f64), whole(it.consumers)];
    Row { cells, more: String::new() }
}

fn consumer(it: &Consumer) -> Row {
    let cells = vec![text(&it.stream), text(&it.name), whole(it.lag), whole(it.retrying), bad(it.dead)];
    Row { cells, more: String::new() }
}

fn replica(it: &Replica) -> Row {
    let state = match (it.up, it.full) {
        (false, _) => text("down").tone(Tone::Bad),
        (true, true) => text("disk full").tone(Tone::Bad),
        (true, false) => text(&it.role).tone(Tone::Good),
    };
    let free = if it.up { size(it.free_bytes as f64) } else { unknown() };
    Row { cells: vec![text(&it.name), state, whole(it.behind), free], more: it.node.clone() }
}
