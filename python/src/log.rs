//! Hands the log of the SDK and the node to Python's `logging`.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use futures::StreamExt;
use pyo3::prelude::*;
use tokio::sync::mpsc;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::loans;
use crate::source::Source;
use crate::value::value;

/// Further lines are dropped and counted.
const MAX_UNREAD: usize = 1024;

static UNREAD: ArcSwapOption<mpsc::Sender<(u8, String)>> = ArcSwapOption::const_empty();
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// A source of lines, each with its level in `logging` and the number of lines dropped since the previous one. Call it
/// once in each process. The first `filter` stays in effect.
///
/// The thread that waits for the lines is also woken when lent buffers have returned, and its poll releases them.
#[pyfunction]
pub(crate) fn log_lines(filter: &str) -> PyResult<Source> {
    let collector = loans::start()?;
    let (sender, mut receiver) = mpsc::channel(MAX_UNREAD);
    // An earlier sender is a parent process's.
    std::mem::forget(UNREAD.swap(Some(Arc::new(sender))));
    let format = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Lines);
    let _inherited = format.without_time().with_level(false).with_target(false).with_ansi(false).try_init();
    let lines = futures::stream::poll_fn(move |cx| {
        collector.register(cx.waker());
        receiver.poll_recv(cx)
    });
    Source::new(lines.map(|(level, line)| Ok(value((level, line, DROPPED.swap(0, Ordering::Relaxed))))))
}

struct Lines;

impl MakeWriter<'_> for Lines {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line { level: 30 }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Line {
        let level = match *event.level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            Level::INFO => 20,
            _ => 10,
        };
        Line { level }
    }
}

struct Line {
    level: u8,
}

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line).trim().to_owned();
        if UNREAD.load().as_ref().is_some_and(|unread| unread.try_send((self.level, text)).is_err()) {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
