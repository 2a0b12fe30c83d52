use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, timeout};

use crate::LinkError;
use crate::over::OverWriter;
use crate::quic::QuicWriter;
use crate::signs::Counts;
use crate::tcp::TlsWriter;
use crate::turn::TurnMeter;
#[cfg(unix)]
use crate::unix_stream::UnixWriter;

/// Adjacent chunks below this size are merged, because the copy costs less than a transport's overhead per chunk.
/// (quinn walks through all unacknowledged chunks for every packet.)
const SMALL: usize = 8 << 10;

/// Maximum size of a merged chunk.
const BLOCK: usize = 64 << 10;

/// The sending half of a link.
///
/// Dropping it without [`LinkWriter::finish`] may lose what was sent last.
#[derive(Debug)]
pub struct LinkWriter {
    stream: WriteStream,
    finish_timeout: Duration,
    counts: Arc<Counts>,
    /// A send is in progress, has failed or was cancelled.
    poisoned: bool,
    /// `None` on this host.
    meter: Option<TurnMeter>,
}

#[derive(Debug)]
pub(crate) enum WriteStream {
    Quic(QuicWriter),
    Tls(TlsWriter),
    #[cfg(unix)]
    Unix(UnixWriter),
    Over(OverWriter),
}

impl LinkWriter {
    pub(crate) fn new(stream: WriteStream, counts: Arc<Counts>, finish_timeout: Duration, is_remote: bool) -> Self {
        Self { stream, finish_timeout, counts, poisoned: false, meter: is_remote.then(TurnMeter::new) }
    }

    /// How many bytes of bulk data one write should have, so that a small frame behind it is not delayed for long.
    /// `None` if the link is too fast for that to matter. [`LinkWriter::send_frames`] measures it.
    pub fn turn(&self) -> Option<usize> {
        self.meter.as_ref()?.turn()
    }

    /// Whether the reader is in this process. It then takes a chunk over that is one large frame, unless the chunk is
    /// shared.
    pub const fn is_in_process(&self) -> bool {
        matches!(&self.stream, WriteStream::Over(stream) if stream.is_pipe())
    }

    /// Writes all chunks in their order, and leaves the vector empty, with its capacity.
    ///
    /// Waits while the peer or the network applies backpressure. On return the transport has the bytes, but the peer
    /// may not. Chunks of 8 KiB or more are not copied, except for encryption.
    ///
    /// Not cancel safe: a cancelled send may have written half a frame. After a cancelled or failed send, every later
    /// send returns [`LinkError::Poisoned`].
    pub fn send(&mut self, chunks: &mut Vec<Bytes>) -> impl Future<Output = Result<(), LinkError>> {
        self.send_frames(chunks, false)
    }

    /// As [`LinkWriter::send`]. With `has_bulk`, it waits until the transport holds little more than a
    /// [turn](LinkWriter::turn) that it cannot send yet. The rest then waits in the caller's queue, where other frames
    /// can overtake it.
    pub async fn send_frames(&mut self, chunks: &mut Vec<Bytes>, has_bulk: bool) -> Result<(), LinkError> {
        if self.poisoned {
            return Err(LinkError::Poisoned);
        }
        self.poisoned = true;
        coalesce(chunks);

        let turn = self.turn().filter(|_| has_bulk);
        let measured =
            (has_bulk && self.meter.is_some()).then(|| (chunks.iter().map(Bytes::len).sum(), Instant::now()));
        match &mut self.stream {
            WriteStream::Quic(stream) => {
                stream.fit_windows(turn);
                stream.send(chunks).await?;
            }
            WriteStream::Tls(stream) => {
                stream.limit_unsent(turn);
                count_resumptions(&self.counts, stream.send(chunks)).await?;
            }
            #[cfg(unix)]
            WriteStream::Unix(stream) => count_resumptions(&self.counts, stream.send(chunks)).await?,
            WriteStream::Over(stream) => count_resumptions(&self.counts, stream.send(chunks)).await?,
        }
        if let (Some(meter), Some((bytes, begun))) = (&mut self.meter, measured) {
            meter.wrote(bytes, begun, Instant::now());
        }

        chunks.clear();
        self.poisoned = false;
        Ok(())
    }

    /// Writes the last chunks and ends this side: the peer reads everything that was sent, and then
    /// [`Fill::End`](crate::Fill::End).
    ///
    /// Over QUIC it waits until the peer has acknowledged everything. Over TLS, closing the socket early can lose the
    /// last bytes, so keep the reader until it reports the end. If the reader was already dropped, this method discards
    /// input until the peer closes.
    ///
    /// # Errors
    ///
    /// [`LinkError::FinishTimeout`] if [`finish_timeout`](crate::LinkConfig::finish_timeout) passes after the last write.
    /// [`LinkError::Poisoned`] after an incomplete send, in which case the link is aborted. Dropping the future has the
    /// same effect as dropping the writer.
    pub async fn finish(mut self, mut last: Vec<Bytes>) -> Result<(), LinkError> {
        if self.poisoned {
            self.abort();
            return Err(LinkError::Poisoned);
        }
        if let WriteStream::Quic(stream) = &mut self.stream {
            coalesce(&mut last);
            stream.fit_windows(None);
            stream.send_last(&mut last).await?;
        } else {
            self.send(&mut last).await?;
        }
        let ending = async {
            match self.stream {
                WriteStream::Quic(stream) => stream.finish().await,
                WriteStream::Tls(stream) => stream.finish().await,
                #[cfg(unix)]
                WriteStream::Unix(stream) => stream.finish(),
                WriteStream::Over(stream) => stream.finish().await,
            }
        };
        timeout(self.finish_timeout, ending).await.unwrap_or(Err(LinkError::FinishTimeout(self.finish_timeout)))
    }

    /// Closes both directions at once. Data in flight is lost and the peer reads an error. Over a Unix socket the peer
    /// instead reads the sent data and then the end.
    pub fn abort(self) {
        match &self.stream {
            WriteStream::Quic(stream) => stream.abort(),
            WriteStream::Tls(stream) => stream.abort(),
            #[cfg(unix)]
            WriteStream::Unix(stream) => stream.abort(),
            WriteStream::Over(stream) => stream.abort(),
        }
    }
}

/// Runs a write and counts how often it resumed after blocking.
async fn count_resumptions<T>(counts: &Counts, write: impl Future<Output = T>) -> T {
    let (mut write, mut waited) = (pin!(write), false);
    poll_fn(|cx| {
        // Only the socket wakes this future.
        if std::mem::replace(&mut waited, true) {
            counts.made_room();
        }
        write.as_mut().poll(cx)
    })
    .await
}

/// Merges adjacent small chunks and drops empty ones.
fn coalesce(chunks: &mut Vec<Bytes>) {
    let mut kept = 0;
    let mut next = 0;
    while let Some(group) = next_group(&chunks[next..]) {
        let end = next + group.count;
        if group.count == 1 {
            chunks.swap(kept, next);
        } else {
            let mut block = BytesMut::with_capacity(group.bytes);
            for chunk in &chunks[next..end] {
                block.extend_from_slice(chunk);
            }
            chunks[kept] = block.freeze();
        }
        if !chunks[kept].is_empty() {
            kept += 1;
        }
        next = end;
    }
    chunks.truncate(kept);
}

struct ChunkGroup {
    count: usize,
    bytes: usize,
}

/// The leading chunks to merge: one large chunk, or small ones up to [`BLOCK`] bytes. `None` if there are no chunks.
fn next_group(chunks: &[Bytes]) -> Option<ChunkGroup> {
    let mut group = ChunkGroup { count: 1, bytes: chunks.first()?.len() };
    if group.bytes < SMALL {
        for chunk in &chunks[1..] {
            if chunk.len() >= SMALL || group.bytes + chunk.len() > BLOCK {
                break;
            }
            group.count += 1;
            group.bytes += chunk.len();
        }
    }
    Some(group)
}
