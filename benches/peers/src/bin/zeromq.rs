//! ZeroMQ between two programs over TCP. The subscriber listens at `--server`.
//!
//! PUSH and PULL sockets block when their queues are full, like `sinew bench`; a PUB socket would drop messages. They carry
//! no topic, which saves ZeroMQ work.

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use clap::Parser;
use sinew_peer_drivers::{
    Pace, PublishOptions, Receipts, SILENCE, SubscribeOptions, now_ns, print_ready, print_sent, write_stamp,
};

/// Most messages per clock reading.
const BATCH: u64 = 256;

/// Queue length in messages, the same as a Sinew subscription's. ZeroMQ's default is 1,000.
const HIGH_WATER_MARK: i32 = 65_536;

/// Time for the handshake, which ZeroMQ does in the background. It must not count as latency.
const HANDSHAKE: Duration = Duration::from_millis(300);

#[derive(Debug, Parser)]
#[command(about = "the workload of `sinew bench` on ZeroMQ")]
enum Command {
    /// Publish.
    Pub(PublishOptions),
    /// Subscribe and measure.
    Sub(SubscribeOptions),
}

fn main() -> anyhow::Result<()> {
    // Dropping the context waits until queued messages are sent.
    let context = zmq::Context::new();
    match Command::parse() {
        Command::Pub(options) => publish(&context.socket(zmq::PUSH)?, &options),
        Command::Sub(options) => subscribe(&context.socket(zmq::PULL)?, &options),
    }
}

fn publish(socket: &zmq::Socket, options: &PublishOptions) -> anyhow::Result<()> {
    ensure!(options.publishers == 1, "this driver supports one publisher");
    socket.set_sndhwm(HIGH_WATER_MARK)?;
    socket.connect(&format!("tcp://{}", options.server))?;
    thread::sleep(HANDSHAKE);
    let mut payload = vec![b'.'; options.size];
    let (start, pace) = (now_ns(), Pace::start(options.rate));
    let mut sent = 0;
    while sent < options.count {
        thread::sleep(pace.until(sent));
        let (due, now) = (pace.due_after(sent, BATCH.min(options.count - sent)), now_ns());
        for seq in sent..sent + due {
            write_stamp(&mut payload, options.rate.map_or(now, |_| pace.due_ns(seq)), seq);
            socket.send(payload.as_slice(), 0)?;
        }
        sent += due;
    }
    print_sent(sent, start);
    Ok(())
}

fn subscribe(socket: &zmq::Socket, options: &SubscribeOptions) -> anyhow::Result<()> {
    ensure!(options.subscribers == 1, "this driver supports one subscriber");
    socket.set_rcvhwm(HIGH_WATER_MARK)?;
    socket.set_rcvtimeo(SILENCE.as_millis().try_into()?)?;
    socket.bind(&format!("tcp://{}", options.server))?;
    let (mut receipts, mut message) = (Receipts::new(options), zmq::Message::new());
    print_ready();
    while !receipts.is_complete() && !receipts.is_silent() {
        // Waits for one message. Those queued behind it share its time, as the messages of a run do in `sinew bench`.
        let mut arrival = None;
        for _ in 0..BATCH {
            match socket.recv(&mut message, if arrival.is_some() { zmq::DONTWAIT } else { 0 }) {
                Ok(()) => receipts.take(0, &message, *arrival.get_or_insert_with(now_ns)),
                Err(zmq::Error::EAGAIN) => break,
                Err(error) => return Err(error.into()),
            }
        }
    }
    receipts.print();
    Ok(())
}
