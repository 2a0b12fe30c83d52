use std::ops::Range;
use std::thread;

use anyhow::anyhow;
use sinew_peer_drivers::{Batch, PublishOptions, Source, Traffic, now_ns, print_sent};

use crate::stream::{Stream, Tls};
use crate::wire;

/// Sends everything, waits until the server has read it, and reports.
pub fn run(traffic: &Traffic, tls: Tls<'_>) -> anyhow::Result<()> {
    let options = &traffic.options;
    let streams = (0..options.publishers)
        .map(|publisher| {
            Ok((wire::connect(&options.server, tls)?, traffic.source(publisher, '.'), options.share(publisher)))
        })
        .collect::<anyhow::Result<Vec<_>>>()?;
    let start = now_ns();
    thread::scope(|scope| {
        let publishers: Vec<_> = streams
            .into_iter()
            .map(|(stream, source, share)| scope.spawn(|| publish(stream, source, share, options)))
            .collect();
        publishers
            .into_iter()
            .try_for_each(|publisher| publisher.join().map_err(|_| anyhow!("a publisher panicked"))?)
    })?;
    print_sent(options.count, start);
    Ok(())
}

fn publish(mut stream: Stream, mut source: Source, share: Range<u64>, options: &PublishOptions) -> anyhow::Result<()> {
    let head = format!("PUB {} {}\r\n", source.first_topic(), options.size);
    Batch::new(head.as_bytes(), options.size, b"\r\n").send(share, options, |messages| {
        for message in messages.chunks_exact_mut(head.len() + options.size + 2) {
            source.rewrite(message, "PUB ".len(), head.len());
        }
        Ok(stream.send(messages)?)
    })?;
    wire::round_trip(&mut stream)
}
