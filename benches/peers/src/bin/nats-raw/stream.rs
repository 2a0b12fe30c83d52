//! A connection to the server, plain or with TLS.

use std::io::{self, BufRead, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::Context;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use sinew_peer_drivers::tls;

/// The settings of TLS, if it is used.
pub type Tls<'a> = Option<&'a Arc<ClientConfig>>;

pub enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, Buffered>>),
}

impl Stream {
    pub fn open(server: &str, tls: Tls<'_>) -> anyhow::Result<Self> {
        let socket = TcpStream::connect(server).with_context(|| format!("connect to {server}"))?;
        socket.set_nodelay(true)?;
        let Some(config) = tls else { return Ok(Self::Plain(socket)) };
        // The server sends its INFO before the handshake.
        let mut socket = BufReader::with_capacity(tls::READ_AHEAD, socket);
        socket.skip_until(b'\n')?;
        let connection = ClientConnection::new(Arc::clone(config), tls::server_name())?;
        Ok(Self::Tls(Box::new(StreamOwned::new(connection, Buffered(socket)))))
    }

    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.sock.0.get_ref(),
        }
    }

    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.write_all(bytes),
            Self::Tls(stream) => stream.write_all(bytes).and_then(|()| stream.flush()),
        }
    }
}

/// A socket whose reads are buffered.
pub struct Buffered(BufReader<TcpStream>);

impl Read for Buffered {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.get_mut().write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
