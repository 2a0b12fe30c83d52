//! Log lines are written by a thread of their own, so that a full disk or a stalled reader holds up no task of the
//! node.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Bytes of lines that wait to be written. A line that doesn't fit is lost, and counted.
const CAPACITY: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<Vec<u8>>,
    /// Size of `lines`, plus the lines that the thread is still writing.
    bytes: usize,
}

impl LogQueue {
    /// Starts the thread, which lives as long as the process.
    pub(super) fn start() -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let writer = Arc::clone(&queue);
        std::thread::Builder::new().name("sinew-log".to_owned()).spawn(move || writer.write_lines())?;
        Ok(queue)
    }

    /// Waits until all lines are written, or until the timeout.
    pub(super) fn drain(&self, timeout: Duration) {
        self.changed.wait_while_for(&mut self.state.lock(), |state| state.bytes > 0, timeout);
    }

    fn write_lines(&self) {
        let mut failed = false;
        loop {
            let mut state = self.state.lock();
            self.changed.wait_while(&mut state, |state| state.lines.is_empty());
            let lines = std::mem::take(&mut state.lines);
            drop(state);
            for line in lines {
                // A write that failed may have left half a line.
                let line_end: &[u8] = if failed { b"\n" } else { b"" };
                failed = [line_end, &line].iter().any(|part| io::stderr().write_all(part).is_err());
                if failed {
                    sinew_node::count_lost_log_line();
                }
                self.state.lock().bytes -= line.len();
            }
            self.changed.notify_all();
        }
    }
}

impl Write for &LogQueue {
    /// The `tracing` subscriber hands over each line in one write.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.bytes + line.len() > CAPACITY {
            sinew_node::count_lost_log_line();
        } else {
            state.bytes += line.len();
            state.lines.push(line.to_vec());
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_nobody_empties_stays_bounded_and_blocks_nobody() {
        let queue = LogQueue::default();
        for _ in 0..2_000 {
            (&queue).write_all(&[b'x'; 1_024]).expect("never fails");
        }
        queue.drain(Duration::from_millis(1));
        assert_eq!(queue.state.lock().lines.len(), CAPACITY / 1_024);
    }
}
