use std::io::ErrorKind;
use std::os::fd::AsRawFd;

use anyhow::{bail, ensure};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use sinew_peer_drivers::{Receipts, SILENCE, SubscribeOptions, now_ns, print_ready};

use crate::stream::{Stream, Tls};
use crate::wire::{self, Op};

/// Bytes of one read.
const READ: usize = 2 << 20;

/// Subscribes, counts until everything or silence came, and reports.
pub fn run(options: &SubscribeOptions, tls: Tls<'_>) -> anyhow::Result<()> {
    let mut poll = Poll::new()?;
    let mut connections = connect_all(options, tls)?;
    for (token, connection) in connections.iter().enumerate() {
        let socket = connection.stream.socket().as_raw_fd();
        poll.registry().register(&mut SourceFd(&socket), Token(token), Interest::READABLE)?;
    }
    print_ready();

    let mut receipts = Receipts::new(options);
    let mut buffer = vec![0; READ];
    let mut events = Events::with_capacity(1024);
    while !receipts.is_complete() && !receipts.is_silent() {
        match poll.poll(&mut events, Some(SILENCE)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            result => result?,
        }
        for event in &events {
            connections[event.token().0].drain(&mut buffer, &mut receipts)?;
        }
    }
    receipts.print();
    Ok(())
}

/// One connection. Its subscriptions have the numbers of their subscribers.
struct Connection {
    stream: Stream,
    /// The beginning of an operation whose end has not come yet.
    rest: Vec<u8>,
}

fn connect_all(options: &SubscribeOptions, tls: Tls<'_>) -> anyhow::Result<Vec<Connection>> {
    options
        .connections()
        .map(|subscribers| {
            let mut stream = wire::connect(&options.server, tls)?;
            let subscribe: String = subscribers.map(|id| format!("SUB {} {id}\r\n", options.pattern)).collect();
            stream.send(subscribe.as_bytes())?;
            wire::round_trip(&mut stream)?;
            stream.socket().set_nonblocking(true)?;
            Ok(Connection { stream, rest: Vec::new() })
        })
        .collect()
}

impl Connection {
    /// Reads until nothing is left and counts the messages.
    fn drain(&mut self, buffer: &mut [u8], receipts: &mut Receipts) -> anyhow::Result<()> {
        let mut kept = self.rest.len();
        buffer[..kept].copy_from_slice(&self.rest);
        loop {
            ensure!(kept < buffer.len(), "an operation longer than {READ} bytes");
            let read = match self.stream.read(&mut buffer[kept..]) {
                Ok(0) => bail!("the server closed the connection (a slow consumer?)"),
                Ok(read) => read,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            let end = kept + read;
            let mut input = &buffer[..end];
            let now = now_ns();
            while let Some(op) = wire::next_op(&mut input)? {
                match op {
                    Op::Message { subscription, payload, .. } => {
                        receipts.take(subscription as usize, payload, now);
                    }
                    Op::Ping => self.stream.send(b"PONG\r\n")?,
                    Op::Error(error) => bail!("the server said {}", String::from_utf8_lossy(error)),
                    Op::Other => {}
                }
            }
            kept = input.len();
            if kept < end {
                buffer.copy_within(end - kept..end, 0);
            }
            // Less than asked for: the socket is empty, and will be announced again. TLS returns one record at a time.
            if end < buffer.len() && matches!(self.stream, Stream::Plain(_)) {
                break;
            }
        }
        self.rest.clear();
        self.rest.extend_from_slice(&buffer[..kept]);
        Ok(())
    }
}
