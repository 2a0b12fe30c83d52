//! The sockets on which the admin server takes connections.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use super::access::Endpoints;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection, with its IP addresses if it has any.
pub(crate) type Accepted = (Box<dyn Stream>, Option<Endpoints>);

#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    #[cfg(unix)]
    /// Its owner may replace it.
    Unix(tokio::sync::watch::Receiver<std::sync::Arc<tokio::net::UnixListener>>),
}

impl Listener {
    /// Cancel safe.
    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                let ends = stream.local_addr().ok().map(|to| Endpoints::new(from, to));
                Ok((Box::new(stream), ends))
            }
            #[cfg(unix)]
            Self::Unix(listeners) => {
                let mut listeners = listeners.clone();
                loop {
                    let listener = std::sync::Arc::clone(&listeners.borrow_and_update());
                    tokio::select! {
                        accepted = listener.accept() => return Ok((Box::new(accepted?.0), None)),
                        Ok(()) = listeners.changed() => {}
                    }
                }
            }
        }
    }
}
