//! Many MQTT 3.1.1 devices. Each has a connection and a topic of its own, and one message of QoS 1 in flight.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use hdrhistogram::Histogram;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use serde_json::json;

const PATIENCE: Duration = Duration::from_secs(30);
const PAYLOAD: [u8; 64] = [b'x'; 64];

/// Few enough for any listener's backlog, and enough for a broker that stores each session before it answers.
const CONNECTING_AT_ONCE: usize = 50;

const CONNECT: u8 = 0x10;
const CONNACK: [u8; 4] = [0x20, 2, 0, 0];
const PUBLISH_QOS_1: u8 = 0x32;
const PUBACK: u8 = 0x40;

/// The protocol's name and version, a clean session, and a keep-alive of an hour.
const CONNECT_FIELDS: &[u8] = b"\x00\x04MQTT\x04\x02\x0e\x10";

#[derive(Debug, Parser)]
#[command(about = "MQTT devices that publish 64 bytes at QoS 1, with one message in flight each")]
struct Cli {
    /// Device N publishes on PREFIX/N.
    prefix: String,
    /// HOST:PORT of the brokers, over which the devices are spread.
    #[arg(long, required = true, value_delimiter = ',')]
    servers: Vec<String>,
    /// How many.
    #[arg(long, default_value_t = 5_000)]
    devices: usize,
    /// How long they publish.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
}

fn main() -> Result<()> {
    let cli = Cli::parse();
    let mut devices = connect_all(&cli)?;

    let mut poll = Poll::new()?;
    for (number, device) in devices.iter().enumerate() {
        poll.registry().register(&mut SourceFd(&device.stream.as_raw_fd()), Token(number), Interest::READABLE)?;
    }

    let start = Instant::now();
    devices.iter_mut().try_for_each(Device::publish)?;

    let mut micros = Histogram::<u64>::new(3)?;
    let mut events = Events::with_capacity(1_024);
    let mut in_flight = devices.len();
    while in_flight > 0 {
        poll.poll(&mut events, Some(PATIENCE))?;
        ensure!(!events.is_empty(), "{in_flight} devices got no PUBACK within {PATIENCE:?}");

        for event in &events {
            let device = &mut devices[event.token().0];
            let [high, low] = device.id.to_be_bytes();
            device.expect([PUBACK, 2, high, low])?;
            micros.record(device.sent.elapsed().as_micros().try_into()?)?;

            if start.elapsed().as_secs() < cli.seconds {
                device.publish()?;
            } else {
                in_flight -= 1;
            }
        }
    }

    let result = json!({
        "acknowledged": micros.len(),
        "msgs_per_s": micros.len() as f64 / start.elapsed().as_secs_f64(),
        "p99_us": micros.value_at_quantile(0.99),
    });
    println!("{result}");
    Ok(())
}

fn connect_all(cli: &Cli) -> Result<Vec<Device>> {
    let mut devices = Vec::new();
    for first in (0..cli.devices).step_by(CONNECTING_AT_ONCE) {
        for number in first..cli.devices.min(first + CONNECTING_AT_ONCE) {
            devices.push(Device::connect(&cli.servers[number % cli.servers.len()], &cli.prefix, number)?);
        }

        devices[first..].iter_mut().try_for_each(|device| device.expect(CONNACK))?;
    }
    Ok(devices)
}

/// Its socket blocks: with one small packet in flight, a write always has room.
struct Device {
    stream: TcpStream,
    message: Vec<u8>,
    id: u16,
    sent: Instant,
}

impl Device {
    fn connect(server: &str, prefix: &str, number: usize) -> Result<Self> {
        let mut stream = TcpStream::connect(server).with_context(|| format!("connect to {server}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(&packet(CONNECT, &[CONNECT_FIELDS, &string(&format!("device{number}"))])?)?;

        let message = packet(PUBLISH_QOS_1, &[&string(&format!("{prefix}/{number}")), &[0, 0], &PAYLOAD])?;
        Ok(Self { stream, message, id: 0, sent: Instant::now() })
    }

    fn publish(&mut self) -> Result<()> {
        self.id = self.id.checked_add(1).unwrap_or(1);
        let id_end = self.message.len() - PAYLOAD.len();
        self.message[id_end - 2..id_end].copy_from_slice(&self.id.to_be_bytes());

        self.sent = Instant::now();
        Ok(self.stream.write_all(&self.message)?)
    }

    fn expect(&mut self, expected: [u8; 4]) -> Result<()> {
        let mut answer = [0; 4];
        self.stream.read_exact(&mut answer).with_context(|| format!("wait for {expected:02x?}"))?;
        ensure!(answer == expected, "the broker answered {answer:02x?} instead of {expected:02x?}");
        Ok(())
    }
}

/// A packet whose length fits into one byte.
fn packet(first: u8, fields: &[&[u8]]) -> Result<Vec<u8>> {
    let body = fields.concat();
    ensure!(body.len() < 0x80, "the prefix is too long");
    Ok([vec![first, body.len() as u8], body].concat())
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
