//! A single snapshot, for scripts and pipes.

use std::time::Duration;

use anyhow::Context;
use sinew_live::Frame;
use tokio::time::timeout;

use super::draw::{figures, warnings};
use super::feed::read;
use super::names::Names;
use super::views::{Span, View};
use crate::commands::admin::{Admin, Live};
use crate::exit::{Code, failure};
use crate::output::Output;

/// Prints the first frame that has rates, as tables or JSON.
pub(super) async fn run(admin: &Admin, limit: Duration, output: Output) -> anyhow::Result<Code> {
    let mut live = Live::connect(admin, limit).await?;
    // A node computes rates only while it has viewers, so the first rates arrive a second after its response.
    let wait = limit + Duration::from_secs(2);
    let (json, frame) = match timeout(wait, with_rates(&mut live)).await {
        Ok(found) => found.with_context(|| admin.address.clone())?,
        Err(_) => {
            return Err(failure(Code::TimedOut, format!("{}: no frame with rates within {wait:?}", admin.address)));
        }
    };
    if output.is_json() {
        // Going through `Value` gives one line and keeps unknown fields.
        output.result(&serde_json::from_str::<serde_json::Value>(&json)?, "")?;
    } else {
        output.result(&(), lines(&frame).join("\n"))?;
    }
    Ok(Code::Ok)
}

/// Skips the initial frame and returns the next that covers a whole second.
async fn with_rates(live: &mut Live) -> anyhow::Result<(String, Frame)> {
    let mut frames = 0;
    while let Some(json) = live.next().await? {
        let frame = read(&json)?;
        frames += 1;
        if frames > 1 && frame.windows.one.secs > 0 {
            return Ok((json, frame));
        }
    }
    Err(failure(Code::CannotConnect, "the node ended the connection"))
}

/// The summary, the warnings and all non-empty tables.
fn lines(frame: &Frame) -> Vec<String> {
    let span = if frame.windows.ten.secs > frame.windows.one.secs { Span::Ten } else { Span::One };
    let mut lines = vec![
        format!("realm {}, seen by {}", crate::human::clean(&frame.realm), Names::new(frame).of(&frame.node)),
        figures(frame, span),
    ];
    lines.extend(warnings(frame));
    let views = [View::Nodes, View::Topics, View::Procedures, View::Clients, View::Queues, View::Streams];
    for table in views.into_iter().flat_map(|view| view.tables(frame, &[], span)) {
        if !table.rows.is_empty() {
            lines.push(String::new());
            lines.push(table.title.clone());
            lines.extend(table.lines());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::fixtures;
    use super::*;

    #[test]
    fn a_snapshot_has_every_non_empty_table() {
        let text = lines(&fixtures::frame()).join("\n");
        for part in [
            "realm default, seen by node-one",
            "node lost: e-three!",
            "Nodes\nNODE",
            "e-three!  eu      lost",
            "Processors and memory\nNODE       CPU  CPU LIMIT  CPU WAIT  BUSY %  LONGEST WAIT    MEMORY  MEMORY LIMIT  MEMORY %  LOG LOST\n",
            "node-one  1.52       2.00      0.04      87        12.3ms  67.7 MiB       256 MiB        26         3\n",
            "node-two     -          -         -       -             -  67.7 MiB             -         -         -\n",
            "sensors.kitchen.temp",
            "math.square",
            "Slow subscribers\n",
            "a \u{fffd}[31mpump",
            "queue_full",
        ] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
        assert!(!text.contains('\u{1b}'));
        let mut quiet = fixtures::frame();
        quiet.nodes.clear();
        assert!(!lines(&quiet).join("\n").contains("Slow"), "no table without rows");
    }
}
