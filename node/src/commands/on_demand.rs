//! `sinew pub --on-demand`: skips the input lines that no subscriber wants.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Fuse};
use futures::{StreamExt, stream};
use sinew_client::{Demand, SubscribeError};

type Lines = BoxStream<'static, io::Result<Bytes>>;

/// Yields the newest line whenever one is due. It keeps reading meanwhile, so that the producer never blocks. A line
/// that has waited for `ttl` is skipped.
pub(super) fn newest(lines: Lines, demand: Demand, ttl: Option<Duration>) -> Lines {
    let ttl = ttl.filter(|ttl| !ttl.is_zero()).unwrap_or(Duration::MAX);
    let step = move |(mut lines, mut demand)| async move {
        let line = next(&mut lines, &mut demand, ttl).await?;
        Some((line, (lines, demand)))
    };
    stream::unfold((lines.fuse(), demand), step).boxed()
}

async fn next(lines: &mut Fuse<Lines>, demand: &mut Demand, ttl: Duration) -> Option<io::Result<Bytes>> {
    let mut newest = lines.next().await?;
    while newest.is_ok() && !demand.every().is_zero() {
        tokio::select! {
            biased;
            is_open = demand.due() => {
                let ended = || io::Error::other(demand.end_reason().unwrap_or(SubscribeError::Closed));
                return Some(if is_open { newest } else { Err(ended()) });
            }
            line = lines.next() => match line {
                Some(line) => newest = line,
                // The node holds the last value until it is due.
                None => return demand.is_wanted().then_some(newest),
            },
            () = tokio::time::sleep(ttl) => newest = lines.next().await?,
        }
    }
    Some(newest)
}
