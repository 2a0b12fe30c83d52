//! MQTT 3.1.1 over plain TCP without a client library, so that only the broker is measured.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::num::NonZeroUsize;

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, Subcommand};
use sinew_peer_drivers::{
    Batch, Receipts, SILENCE, Source, SubscribeOptions, Traffic, now_ns, print_ready, print_sent, write_stamp,
};

/// Unacknowledged messages of the publisher at QoS 1.
const IN_FLIGHT: usize = 64;

/// With a keep-alive of an hour, because rumqttd refuses a client that has none.
const CONNECT: &[u8] = b"\x10\x0c\x00\x04MQTT\x04\x02\x0e\x10\x00\x00";
const CONNACK: &[u8] = b"\x20\x02\x00\x00";
const PINGREQ: &[u8] = b"\xc0\x00";
const PINGRESP: &[u8] = b"\xd0\x00";
const PUBLISH: u8 = 0x30;
const PUBACK: [u8; 2] = [0x40, 2];
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;

#[derive(Debug, Parser)]
#[command(about = "the workload of `sinew bench` on an MQTT broker, with one subscriber")]
struct Cli {
    /// Quality of service.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=1))]
    qos: u8,
    /// With several publishers: the messages that each writes at once when it has its turn.
    #[arg(long, default_value = "1")]
    burst: NonZeroUsize,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Publish.
    Pub(Traffic),
    /// Subscribe and measure.
    Sub(SubscribeOptions),
}

fn main() -> Result<()> {
    let Cli { qos, burst, command } = Cli::parse();
    match command {
        Command::Pub(traffic) if traffic.options.publishers == 1 => publish(&traffic, qos),
        Command::Pub(traffic) if qos == 0 && traffic.options.rate.is_none() => publish_in_turn(&traffic, burst.get()),
        Command::Sub(options) if options.subscribers == 1 => subscribe(&options, qos),
        _ => bail!("this driver has one subscriber, and several publishers only at QoS 0 and at full speed"),
    }
}

/// A `PUBLISH` on the first topic without its payload, and where that topic begins.
fn publish_head(source: &Source, qos: u8, size: usize) -> (Vec<u8>, usize) {
    let id = vec![0; 2 * usize::from(qos)];
    let fields = [string(source.first_topic()), id].concat();
    let head = packet(PUBLISH | qos << 1, &fields, size);
    let topic_at = head.len() - fields.len() + 2;
    (head, topic_at)
}

/// One thread serves all connections, so that a thousand publishers leave a core to the broker.
fn publish_in_turn(traffic: &Traffic, burst: usize) -> Result<()> {
    let options = &traffic.options;
    let mut publishers = Vec::new();
    for publisher in 0..options.publishers {
        let source = traffic.source(publisher, '/');
        let head = publish_head(&source, 0, options.size);
        publishers.push((Connection::open(&options.server)?, source, head, options.share(publisher)));
    }

    let start = now_ns();
    let mut output = Vec::new();
    while publishers.iter().any(|(.., share)| !share.is_empty()) {
        for (connection, source, (head, topic_at), share) in &mut publishers {
            let now = now_ns();
            output.clear();
            for seq in share.take(burst) {
                let at = output.len();
                output.extend_from_slice(head);
                output.resize(at + head.len() + options.size, b'x');
                source.rewrite(&mut output[at..], *topic_at, head.len());
                write_stamp(&mut output[at + head.len()..], now, seq);
            }
            connection.stream.write_all(&output)?;
        }
    }

    publishers.iter_mut().try_for_each(|(connection, ..)| connection.exchange(PINGREQ, PINGRESP))?;
    print_sent(options.count, start);
    Ok(())
}

fn publish(traffic: &Traffic, qos: u8) -> Result<()> {
    let options = &traffic.options;
    let mut connection = Connection::open(&options.server)?;
    let mut source = traffic.source(0, '/');
    let (head, topic_at) = publish_head(&source, qos, options.size);
    let (start, stride) = (now_ns(), head.len() + options.size);
    let (mut ids, mut in_flight) = ((1..=u16::MAX).cycle(), 0);
    Batch::new(&head, options.size, &[]).send(0..options.count, options, |messages| {
        messages.chunks_exact_mut(stride).for_each(|message| source.rewrite(message, topic_at, head.len()));
        if qos == 0 {
            return Ok(connection.stream.write_all(messages)?);
        }
        for (message, id) in messages.chunks_exact_mut(stride).zip(&mut ids) {
            message[head.len() - 2..head.len()].copy_from_slice(&id.to_be_bytes());
        }
        let mut unsent = &*messages;
        while !unsent.is_empty() {
            while in_flight == IN_FLIGHT {
                connection.receive(|_, _| in_flight -= 1)?;
            }
            let count = (IN_FLIGHT - in_flight).min(unsent.len() / stride);
            connection.stream.write_all(&unsent[..count * stride])?;
            (unsent, in_flight) = (&unsent[count * stride..], in_flight + count);
        }
        Ok(())
    })?;
    while in_flight > 0 {
        connection.receive(|_, _| in_flight -= 1)?;
    }
    connection.exchange(PINGREQ, PINGRESP)?;
    print_sent(options.count, start);
    Ok(())
}

fn subscribe(options: &SubscribeOptions, qos: u8) -> Result<()> {
    let mut connection = Connection::open(&options.server)?;
    let request = packet(SUBSCRIBE, &[vec![0, 1], string(&options.pattern), vec![qos]].concat(), 0);
    connection.exchange(&request, &[SUBACK, 3, 0, 1, qos])?;
    connection.stream.set_read_timeout(Some(SILENCE))?;
    print_ready();

    let (mut receipts, mut acks) = (Receipts::new(options), Vec::new());
    while !receipts.is_complete() && !receipts.is_silent() {
        connection.receive(|body, now| {
            let after_topic = &body[2 + usize::from(u16::from_be_bytes([body[0], body[1]]))..];
            let (id, payload) = after_topic.split_at(2 * usize::from(qos));
            if qos > 0 {
                acks.extend(PUBACK.iter().chain(id));
            }
            receipts.take(0, payload, now);
        })?;
        connection.stream.write_all(&acks)?;
        acks.clear();
    }
    receipts.print();
    Ok(())
}

struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
    /// The bytes of an incomplete packet at the start of `buffer`.
    kept: usize,
}

impl Connection {
    fn open(server: &str) -> Result<Self> {
        let stream = TcpStream::connect(server).with_context(|| format!("connect to {server}"))?;
        stream.set_nodelay(true)?;
        let mut connection = Self { stream, buffer: vec![0; 2 << 20], kept: 0 };
        connection.exchange(CONNECT, CONNACK)?;
        Ok(connection)
    }

    fn exchange(&mut self, request: &[u8], expected: &[u8]) -> Result<()> {
        self.stream.write_all(request)?;
        let mut answer = vec![0; expected.len()];
        self.stream.read_exact(&mut answer)?;
        ensure!(answer == expected, "the broker answered {answer:02x?} instead of {expected:02x?}");
        Ok(())
    }

    /// Reads once, and passes the body and the arrival time of each complete packet to `handle`.
    fn receive(&mut self, mut handle: impl FnMut(&[u8], u64)) -> Result<()> {
        let end = match self.stream.read(&mut self.buffer[self.kept..]) {
            Ok(0) => bail!("the broker closed the connection"),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Ok(()),
            read => self.kept + read?,
        };
        let (mut input, now) = (&self.buffer[..end], now_ns());
        while let Some((body, rest)) = split_packet(input) {
            handle(body, now);
            input = rest;
        }
        self.kept = input.len();
        self.buffer.copy_within(end - self.kept..end, 0);
        Ok(())
    }
}

/// The body of the first packet and the bytes after it, if it is complete.
fn split_packet(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let input = input.get(1..)?;
    let (digits, rest) = input.split_at(input.iter().position(|digit| digit & 0x80 == 0)? + 1);
    rest.split_at_checked(digits.iter().rev().fold(0, |len, digit| len << 7 | usize::from(digit & 0x7f)))
}

/// A packet without its last `payload` bytes.
fn packet(first: u8, fields: &[u8], payload: usize) -> Vec<u8> {
    let (mut bytes, mut len) = (vec![first], fields.len() + payload);
    while len >= 0x80 {
        bytes.push(len as u8 | 0x80);
        len >>= 7;
    }
    [&bytes, &[len as u8][..], fields].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
