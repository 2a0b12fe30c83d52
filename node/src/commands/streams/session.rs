//! What the commands for streams share.

use std::sync::atomic::{AtomicBool, Ordering};

use sinew_client::streams::{Consumer, Queue, Reader, Rejection, Start, Stream, StreamError};
use sinew_client::{Client, Reconnect};

use crate::cli::{Common, Redelivery};
use crate::commands::connect::{close_on_error, connect, report_events};
use crate::exit::{Code, partial};
use crate::output::Output;

/// A reader warns as it goes, which is not repeated at the end of its command.
static HAS_WARNED: AtomicBool = AtomicBool::new(false);

/// Runs `work` with a connection. It reconnects without a limit, because each request has its own timeout.
pub(crate) async fn with_client(
    common: &Common,
    name: &str,
    work: impl AsyncFnOnce(&Client) -> anyhow::Result<()>,
) -> anyhow::Result<Code> {
    work_with(connect(common, name, Reconnect::default()).await?, common, work).await
}

/// Like [`with_client`], for a connection that the command has made itself.
pub(crate) async fn work_with(
    client: Client,
    common: &Common,
    work: impl AsyncFnOnce(&Client) -> anyhow::Result<()>,
) -> anyhow::Result<Code> {
    tokio::spawn(report_events(client.events(), Output::new(common)));
    let working = close_on_error(std::slice::from_ref(&client), work(&client));
    let result = tokio::select! {
        biased;
        never = report_new_store(&client, Output::new(common)) => never,
        result = working => result,
    };
    if client.stale_reads() > 0 {
        report_stale_once(Output::new(common));
    }
    result?;

    // What was reported as stored is stored, however the connection ends.
    let _closed = client.close().await;
    Ok(Code::Ok)
}

/// A bucket or a queue creates the store in passing, and the user may not expect it on another machine.
async fn report_new_store<Never>(client: &Client, output: Output) -> Never {
    let nodes = client.new_store().await.join(", ");
    output.say(format_args!("the realm's store is new, and is on {nodes}; see `sinew store`"));
    std::future::pending().await
}

/// For a command that reads a copy which it has itself kept from following its origin.
pub(crate) fn expect_stale_reads() {
    HAS_WARNED.store(true, Ordering::Relaxed);
}

/// Opens a queue, and says so if that creates it. A worker or a schedule on a mistyped name would go unnoticed for long.
pub(crate) async fn open_queue(client: &Client, name: &str, output: Output) -> anyhow::Result<Queue> {
    let is_new = match client.stream(name).info().await {
        Err(StreamError::Rejected(Rejection::NoSuchStream(_) | Rejection::NoLog)) => true,
        Err(error @ StreamError::Rejected(Rejection::Unavailable(_))) => return Err(error.into()),
        _ => false,
    };

    let queue = client.queue(name).await?;
    if is_new {
        output.hint(format_args!("the queue {name} is new; if its name is mistyped: sinew stream rm {name}"));
    }
    Ok(queue)
}

pub(crate) fn configured(consumer: Consumer, flags: &Redelivery) -> Consumer {
    let consumer = flags.ack_wait.into_iter().fold(consumer, Consumer::ack_wait);
    let consumer = flags.order_by.clone().into_iter().fold(consumer, Consumer::order_by);
    flags.max_deliveries.into_iter().fold(consumer, Consumer::max_deliveries)
}

/// Opens a reader. Unless `accepts_stale`, it has all that was acknowledged before it is caught up.
pub(crate) async fn read(stream: &Stream, start: Start, accepts_stale: bool) -> anyhow::Result<Reader> {
    if accepts_stale { Ok(stream.read(start).await?) } else { stream.read_current(start).await.map_err(offer_stale) }
}

/// Call it after a command has printed what it has read from `stream`.
pub(crate) async fn ensure_current(client: &Client, stream: &str, accepts_stale: bool) -> anyhow::Result<()> {
    if accepts_stale || client.stale_reads() == 0 { Ok(()) } else { fail_unless_leaf(client, stream).await }
}

/// Ends a command that has read from a copy that lags. A leaf is meant to work offline, so its copies are no failure.
pub(crate) async fn fail_unless_leaf(client: &Client, stream: &str) -> anyhow::Result<()> {
    if client.copy_info(stream).await?.is_some_and(|info| info.copy.is_some()) {
        return Ok(());
    }
    Err(partial(format_args!("{stream} does not follow its origin, so the output may be out of date")))
}

/// For the error of a read that has needed a leader, and has the flag `--stale`.
pub(crate) fn offer_stale(error: StreamError) -> anyhow::Error {
    let StreamError::Rejected(Rejection::Unavailable(problem)) = error else { return error.into() };
    let problem = format!("{problem}; with --stale, any replica answers");
    StreamError::Rejected(Rejection::Unavailable(problem)).into()
}

pub(crate) fn report_stale_once(output: Output) {
    if !HAS_WARNED.load(Ordering::Relaxed) {
        report_stale(true, output);
    }
}

/// Warns even with `--quiet` or `--json`, because the output looks the same as that of a quiet stream.
pub(crate) fn report_stale(is_stale: bool, output: Output) {
    HAS_WARNED.store(true, Ordering::Relaxed);
    output.say_always(if is_stale {
        "stale: no leader is reachable, or a copy does not follow its hub or origin, so the output may be out of \
         date; check `sinew store`, `sinew stream info` and `sinew uplinks`, or use another --server"
    } else {
        "resumed: the leader is reachable again, and so is the hub or origin of a copy"
    });
}
