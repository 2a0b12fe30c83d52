//! `sinew sub --from`, `sinew sub --consumer` and `sinew stream export`: print stored messages.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::Result;
use futures::stream::{BoxStream, SelectAll};
use futures::{FutureExt, StreamExt, stream};
use sinew_client::Client;
use sinew_client::streams::{Confirmation, Delivery, ReadEvent, Reader, Start, StoredMessage, StreamError, Worker};
use tokio::time::timeout;

use super::print::Printer;
use crate::cli::{Subscribe, Until};
use crate::commands::connect::CLOSE_TIMEOUT;
use crate::commands::hints;
use crate::commands::streams::receipts::no_stream;
use crate::commands::streams::session::{configured, read, report_stale, report_stale_once};
use crate::exit::{Code, failure, usage};
use crate::output::Output;
use crate::stdout::{is_pipe, pipe_emptied};

/// With `--count`, a reader that has not begun after this long is taken to wait for the end of the command.
const FIRST_READ: Duration = Duration::from_secs(3);

enum Item {
    Read(ReadEvent),
    Delivered(Delivery),
}

type Items = BoxStream<'static, Result<Item, StreamError>>;

/// The readers or workers of all streams that match the patterns.
pub(super) struct Stored {
    items: SelectAll<Items>,
    /// Printed, but not yet taken by whoever reads the output.
    untaken: Vec<Delivery>,
    /// A consumer's pipe holds one message at a time. Its reader would otherwise take many into a buffer, and lose them
    /// when it ends.
    is_paced: bool,
    /// See [`FIRST_READ`].
    may_read_at_end: bool,
    began_stale: bool,
}

impl Stored {
    pub(super) async fn open(client: &Client, subscribe: &Subscribe) -> Result<Self> {
        let mut streams = BTreeMap::new();
        for pattern in &subscribe.patterns {
            let found = client.streams_for(pattern).await?;
            if found.is_empty() {
                return Err(match hints::of_stream_name(client, pattern).await {
                    Some(hint) => failure(Code::NobodyThere, format!("no stream stores {pattern}: {hint}")),
                    None => no_stream(pattern),
                });
            }
            for name in found.into_iter().map(|info| info.config.name) {
                let stream = streams.remove(&name).unwrap_or_else(|| client.stream(&name));
                streams.insert(name, stream.filter(pattern));
            }
        }
        let (flags, start) = (&subscribe.replay, subscribe.replay.from.unwrap_or(Start::First));
        if streams.len() > 1 && (matches!(start, Start::Seq(_)) || matches!(flags.until, Some(Until::Seq(_)))) {
            let flag = if matches!(start, Start::Seq(_)) { "--from" } else { "--until" };
            let names = streams.into_keys().collect::<Vec<_>>().join(", ");
            return Err(usage(format_args!(
                "{flag} with a sequence number needs one stream, but the patterns match {names}"
            )));
        }
        let mut items = SelectAll::new();
        for stream in streams.into_values() {
            items.push(match &flags.consumer {
                Some(name) => {
                    deliveries(configured(stream.consumer(name).start(start), &flags.redelivery).messages().await?)
                }
                None => {
                    let follows = !flags.no_follow && flags.until.is_none();
                    events(read(&stream, start, follows || flags.stale).await?, follows, flags.until)
                }
            });
        }
        Ok(Self {
            items,
            untaken: Vec::new(),
            is_paced: flags.consumer.is_some() && is_pipe(),
            may_read_at_end: subscribe.count.is_some(),
            began_stale: client.stale_reads() > 0,
        })
    }

    /// Prints until `--count` or the end. A message is acknowledged only after it was written, and read if
    /// the output is a pipe. Cancel safe.
    pub(super) async fn print(&mut self, printer: &mut Printer) -> Result<()> {
        let mut last_ack = None;
        let mut result = Ok(());
        while !printer.is_done() && result.is_ok() {
            let item = match if self.is_paced || printer.is_full() { None } else { self.items.next().now_or_never() } {
                Some(item) => item,
                None => {
                    last_ack = self.flush(printer).await?.or(last_ack);
                    self.items.next().await
                }
            };
            match item {
                Some(Ok(Item::Read(ReadEvent::Message(message)))) => printer.stored(&message, None)?,
                Some(Ok(Item::Read(ReadEvent::Lagged(missed)))) => printer.lagged(missed)?,
                Some(Ok(Item::Read(ReadEvent::Stale))) => report_stale(true, printer.output),
                Some(Ok(Item::Read(ReadEvent::Resumed))) => report_stale(false, printer.output),
                Some(Ok(Item::Read(_))) => {}
                Some(Ok(Item::Delivered(message))) => {
                    printer.stored(&message, Some(message.deliveries()))?;
                    self.untaken.push(message);
                    if self.is_paced {
                        printer.out.write_to_empty_pipe();
                    }
                }
                Some(Err(error)) => result = Err(error),
                None => break,
            }
        }
        last_ack = self.flush(printer).await?.or(last_ack);
        if self.began_stale {
            report_stale_once(printer.output);
        }

        result?;
        if let Some(confirmation) = last_ack {
            confirmation.await?;
        }
        Ok(())
    }

    /// Gives the reader a moment to take what was printed. The rest goes back to the consumer.
    pub(super) async fn close(mut self, printer: &mut Printer) -> io::Result<()> {
        if !self.untaken.is_empty()
            && let Ok(flushed) = timeout(CLOSE_TIMEOUT, self.flush(printer)).await
        {
            flushed?;
        }
        Ok(())
    }

    async fn flush(&mut self, printer: &mut Printer) -> io::Result<Option<Confirmation>> {
        printer.finish().await?;
        if self.is_paced && self.may_read_at_end && !self.untaken.is_empty() {
            self.is_paced = timeout(FIRST_READ, pipe_emptied()).await.is_ok();
            self.may_read_at_end = false;
            if !self.is_paced {
                printer.output.say("nothing reads the pipe yet, so messages are acknowledged once they are written");
            }
        }

        if self.is_paced {
            pipe_emptied().await?;
        }
        Ok(self.untaken.drain(..).fold(None, |_, message| Some(message.ack())))
    }
}

impl Drop for Stored {
    /// A message that nobody has read has not failed, and must not end as a dead letter.
    fn drop(&mut self) {
        for message in self.untaken.drain(..) {
            message.release();
        }
    }
}

pub(crate) async fn export(reader: Reader, output: Output) -> Result<()> {
    let items = stream::select_all([events(reader, false, None)]);
    Stored { items, untaken: Vec::new(), is_paced: false, may_read_at_end: false, began_stale: false }
        .print(&mut Printer::json(output))
        .await
}

pub(crate) async fn print_json(message: &StoredMessage, output: Output) -> Result<()> {
    let mut printer = Printer::json(output);
    printer.stored(message, None)?;
    printer.finish().await?;
    Ok(())
}

fn events(reader: Reader, follow: bool, until: Option<Until>) -> Items {
    let next = move |mut reader: Reader| async move {
        match reader.next().await {
            Ok(ReadEvent::CaughtUp) if !follow => None,
            Ok(ReadEvent::Message(message)) if !follow && message.seq() > reader.last_seq_at_start() => None,
            Ok(ReadEvent::Message(message)) if until.is_some_and(|until| is_beyond(&message, until)) => None,
            event => Some((event.map(Item::Read), reader)),
        }
    };
    stream::unfold(reader, next).boxed()
}

fn is_beyond(message: &StoredMessage, until: Until) -> bool {
    match until {
        Until::Seq(last) => message.seq() > last,
        Until::Time(end) => message.time() >= end,
    }
}

fn deliveries(worker: Worker) -> Items {
    let next = |mut worker: Worker| async move {
        let message = worker.next().await.ok_or_else(|| worker.end_reason().unwrap_or(StreamError::Closed));
        Some((message.map(Item::Delivered), worker))
    };
    stream::unfold(worker, next).boxed()
}
