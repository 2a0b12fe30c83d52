//! Requests, one at a time, each with a subscription of its own for the reply. This process also answers them.

use std::io::Write;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use sinew_peer_drivers::{CallOptions, CallTally, now_ns};

use crate::reader::Reader;
use crate::stream::Tls;

/// The time for the caller's server to learn of the responder. The protocol cannot ask for that.
const SETTLE: Duration = Duration::from_millis(500);

pub fn run(options: &CallOptions, responder: &str, prefix: &str, tls: Tls<'_>) -> Result<()> {
    let CallOptions { name, count, parallel, size, server } = options;
    ensure!(*parallel == 1, "`ask` makes one request at a time");
    let mut responder = Reader::subscribe(responder, name, tls)?;
    let mut caller = Reader::connect(server, tls)?;
    thread::sleep(SETTLE);

    let body = format!(" {size}\r\n{}\r\n", ".".repeat(*size));
    let mut output = Vec::new();
    let mut tally = CallTally::start();
    for id in 0..*count {
        let start = now_ns();
        output.clear();
        write!(output, "SUB {prefix}.{id} {id}\r\nUNSUB {id} 1\r\nPUB {name} {prefix}.{id}{body}")?;
        caller.stream.send(&output)?;

        responder.receive(|reply, _| output = [b"PUB ", reply, body.as_bytes()].concat())?;
        responder.stream.send(&output)?;

        caller.receive(|_, answer| tally.take((answer.len() == *size).then(|| now_ns() - start)))?;
    }
    tally.print();
    Ok(())
}
