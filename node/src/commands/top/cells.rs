//! Formats the values of a frame as table cells.

use sinew_live::frame::{Node, NodeState};

use super::table::{Cell, Column, Row, Table, Tone};
use crate::human::{bytes, count, micros};

pub(super) fn whole(number: u64) -> Cell {
    Cell::number(number as f64, count(number as f64))
}

pub(super) fn rate(number: f64) -> Cell {
    Cell::number(number, count(number))
}

pub(super) fn size(number: f64) -> Cell {
    Cell::number(number, bytes(number))
}

/// A current value, or `-` if the node is lost.
pub(super) fn now(node: &Node, cell: Cell) -> Cell {
    if node.state == NodeState::Lost { Cell::number(-1.0, "-").tone(Tone::Dim) } else { cell }
}

pub(super) fn unknown() -> Cell {
    Cell::number(-1.0, "-")
}

/// Drops per second: red when there are some.
pub(super) fn dropping(rate: f64) -> Cell {
    self::rate(rate).tone(if rate > 0.0 { Tone::Bad } else { Tone::Plain })
}

pub(super) fn latency(us: Option<u64>) -> Cell {
    // A missing value sorts below 0.
    Cell::number(us.map_or(-1.0, |us| us as f64), micros(us))
}

/// A count of failures: red unless 0.
pub(super) fn bad(number: u64) -> Cell {
    whole(number).tone(if number > 0 { Tone::Bad } else { Tone::Plain })
}

pub(super) fn state(node: &Node) -> Cell {
    let (words, tone) = match (node.state, node.ready) {
        (NodeState::Lost, _) => ("lost", Tone::Bad),
        (NodeState::Leaving, _) => ("leaving", Tone::Warning),
        (NodeState::Up, true) => ("up", Tone::Good),
        (NodeState::Up, false) => ("unready", Tone::Warning),
    };
    Cell::new(words).tone(tone)
}

/// A fill level: red at the level where readiness fails.
pub(super) fn fullness(percent: f64) -> Cell {
    let tone = match percent {
        p if p >= 90.0 => Tone::Bad,
        p if p >= 70.0 => Tone::Warning,
        _ => Tone::Plain,
    };
    Cell::number(percent, format!("{percent:.0}")).tone(tone)
}

pub(super) fn table(
    title: impl Into<String>,
    columns: &'static [Column],
    rows: Vec<Row>,
    nothing: &'static str,
) -> Table {
    Table { title: title.into(), columns, rows, nothing }
}
