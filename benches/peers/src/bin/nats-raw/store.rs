//! Publishes into a stream of JetStream, each message with a reply subject of its own.

use std::collections::VecDeque;
use std::io::Write;

use anyhow::{Result, ensure};
use sinew_peer_drivers::{CallTally, Traffic, now_ns};

use crate::reader::Reader;
use crate::stream::Tls;

/// The window is sent in this many writes, so that the server has work while answers are read.
const WRITES: usize = 4;

pub fn run(traffic: &Traffic, in_flight: usize, tls: Tls<'_>) -> Result<()> {
    let options = &traffic.options;
    ensure!(options.publishers == 1 && options.rate.is_none(), "`store` has one publisher, at full speed");
    let mut connection = Reader::subscribe(&options.server, "_INBOX.store.*", tls)?;

    let mut source = traffic.source(0, '.');
    let mut payload = vec![b'.'; options.size];
    let mut output = Vec::new();
    let mut unsent = 0..options.count;
    let step = in_flight.div_ceil(WRITES);

    // A stream answers in order.
    let mut sent_ns = VecDeque::new();
    let mut tally = CallTally::start();
    while !unsent.is_empty() || !sent_ns.is_empty() {
        while !unsent.is_empty() && sent_ns.len() + step <= in_flight {
            let now = now_ns();
            output.clear();
            for number in unsent.by_ref().take(step) {
                source.fill(&mut payload);
                write!(output, "PUB {} _INBOX.store.{number} {}\r\n", source.next_topic(), payload.len())?;
                output.extend_from_slice(&payload);
                output.extend_from_slice(b"\r\n");
                sent_ns.push_back(now);
            }
            connection.stream.send(&output)?;
        }

        connection.receive(|_, answer| {
            let is_stored = answer.starts_with(br#"{"stream""#) && !answer.windows(7).any(|word| word == br#""error""#);
            tally.take(sent_ns.pop_front().filter(|_| is_stored).map(|sent| now_ns() - sent));
        })?;
    }
    tally.print();
    Ok(())
}
