//! A connection that blocks until messages arrive.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::stream::{Stream, Tls};
use crate::wire::{self, Op};

const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Reader {
    pub stream: Stream,
    buffer: Vec<u8>,
    /// The bytes of an incomplete operation at the start of `buffer`.
    kept: usize,
}

impl Reader {
    pub fn connect(server: &str, tls: Tls<'_>) -> Result<Self> {
        let stream = wire::connect(server, tls)?;
        stream.socket().set_read_timeout(Some(TIMEOUT))?;
        Ok(Self { stream, buffer: vec![0; 2 << 20], kept: 0 })
    }

    pub fn subscribe(server: &str, pattern: &str, tls: Tls<'_>) -> Result<Self> {
        let mut reader = Self::connect(server, tls)?;
        reader.stream.send(format!("SUB {pattern} 0\r\n").as_bytes())?;
        wire::round_trip(&mut reader.stream)?;
        Ok(reader)
    }

    /// Passes the reply subject and the payload of at least one message to `handle`.
    pub fn receive(&mut self, mut handle: impl FnMut(&[u8], &[u8])) -> Result<()> {
        let mut has_message = false;
        while !has_message {
            let read = self.stream.read(&mut self.buffer[self.kept..]).context("waiting for a message")?;
            ensure!(read > 0, "the server closed the connection");

            let end = self.kept + read;
            let mut input = &self.buffer[..end];
            while let Some(op) = wire::next_op(&mut input)? {
                match op {
                    Op::Message { reply, payload, .. } => {
                        handle(reply, payload);
                        has_message = true;
                    }
                    Op::Ping => self.stream.send(b"PONG\r\n")?,
                    Op::Error(error) => bail!("the server said {}", String::from_utf8_lossy(error)),
                    Op::Other => {}
                }
            }

            self.kept = input.len();
            self.buffer.copy_within(end - self.kept..end, 0);
        }
        Ok(())
    }
}
