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

use super::print::{Printer, SKIPPED};
use crate::cli::{Subscribe, Until};
use crate::commands::connect::CLOSE_TIMEOUT;
use crate::commands::hints;
use crate::commands::streams::receipts::no_stream;
use crate::commands::streams::session::{configured, fail_unless_leaf, read, report_stale, report_stale_once};
use crate::exit::{Code, failure, partial, usage};
use crate::output::Output;
use crate::stdout::{is_pipe, pipe_emptied};

/// With `--count`, a reader that has not begun after this long is taken to wait for the end of the command.
const FIRST_READ: Duration = Duration::from_secs(3);

enum Item {
    /// With whether the reader is stale.
    Read(ReadEvent, bool),
    /// A limit has removed this many messages between those that were read and the end of the read.
    Overtaken(u64),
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
    /// `None` for a read that follows its streams, or that accepts what is stale.
    doubts: Option<Doubts>,
}

/// What makes the output of a read that ends incomplete.
struct Doubts {
    start: Start,
    is_incomplete: bool,
    /// The streams that are copies which lag.
    lagging: Vec<String>,
}

impl Doubts {
    const fn new(start: Start) -> Self {
        Self { start, is_incomplete: false, lagging: Vec::new() }
    }

    /// The first and the last messages are whatever is left, so a gap before them does not count.
    const fn note_gap(&mut self) {
        self.is_incomplete |= matches!(self.start, Start::Seq(_) | Start::TimeMs(_));
    }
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
        let follows = !flags.no_follow && flags.until.is_none();
        let mut doubts = Doubts::new(start);
        let mut items = SelectAll::new();
        for (stream_name, stream) in streams {
            items.push(match &flags.consumer {
                Some(name) => {
                    deliveries(configured(stream.consumer(name).start(start), &flags.redelivery).messages().await?)
                }
                None => {
                    let reader = read(&stream, start, follows || flags.stale).await?;
                    doubts.lagging.extend(reader.is_stale().then_some(stream_name));
                    events(reader, follows, flags.until)
                }
            });
        }
        Ok(Self {
            items,
            untaken: Vec::new(),
            is_paced: flags.consumer.is_some() && is_pipe(),
            may_read_at_end: subscribe.count.is_some(),
            began_stale: client.stale_reads() > 0,
            doubts: (!follows && !flags.stale).then_some(doubts),
        })
    }

    /// Fails if what was printed is not all that was asked for.
    pub(super) async fn ensure_whole(&mut self, client: &Client, has_skipped: bool) -> Result<()> {
        let Some(Doubts { is_incomplete, lagging, .. }) = self.doubts.take() else { return Ok(()) };
        if has_skipped {
            return Err(partial(SKIPPED));
        }
        if is_incomplete {
            return Err(partial("the output is incomplete, because some of these messages are no longer stored"));
        }

        for stream in lagging {
            fail_unless_leaf(client, &stream).await?;
        }
        Ok(())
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
                Some(Ok(Item::Read(ReadEvent::Message(message), stale))) => printer.stored(&message, None, stale)?,
                Some(Ok(Item::Read(ReadEvent::Lagged(missed), _))) => {
                    self.doubts.iter_mut().for_each(Doubts::note_gap);
                    printer.lagged(missed)?;
                }
                Some(Ok(Item::Overtaken(missed))) => {
                    self.doubts.iter_mut().for_each(|doubts| doubts.is_incomplete = true);
                    printer.lagged(missed)?;
                }
                Some(Ok(Item::Read(ReadEvent::Stale, _))) => report_stale(true, printer.output),
                Some(Ok(Item::Read(ReadEvent::Resumed, _))) => report_stale(false, printer.output),
                Some(Ok(Item::Read(..))) => {}
                Some(Ok(Item::Delivered(message))) => {
                    printer.stored(&message, Some(message.deliveries()), false)?;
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

pub(crate) async fn export(client: &Client, name: String, start: Start, stale: bool, output: Output) -> Result<()> {
    let reader = read(&client.stream(&name), start, stale).await?;
    let doubts = Doubts { lagging: Vec::from_iter(reader.is_stale().then_some(name)), ..Doubts::new(start) };

    let items = stream::select_all([events(reader, false, None)]);
    let doubts = (!stale).then_some(doubts);
    let mut stored =
        Stored { items, untaken: Vec::new(), is_paced: false, may_read_at_end: false, began_stale: false, doubts };
    let mut printer = Printer::json(output);
    stored.print(&mut printer).await?;
    stored.ensure_whole(client, printer.has_skipped).await
}

pub(crate) async fn print_json(message: &StoredMessage, output: Output) -> Result<()> {
    let mut printer = Printer::json(output);
    printer.stored(message, None, false)?;
    printer.finish().await?;
    Ok(())
}

fn events(reader: Reader, follow: bool, until: Option<Until>) -> Items {
    let next = move |(mut reader, last_read): (Reader, Option<u64>)| async move {
        match reader.next().await {
            Ok(ReadEvent::CaughtUp) if !follow => None,
            Ok(ReadEvent::Message(message)) if !follow && message.seq() > reader.last_seq_at_start() => None,
            Ok(ReadEvent::Message(message)) if until.is_some_and(|until| is_beyond(&message, until)) => None,
            Ok(ReadEvent::Lagged(missed)) if last_read.is_some_and(|seq| seq < last_wanted(&reader, until)) => {
                Some((Ok(Item::Overtaken(missed)), (reader, last_read)))
            }
            event => {
                let last_read =
                    if let Ok(ReadEvent::Message(message)) = &event { Some(message.seq()) } else { last_read };
                Some((event.map(|event| Item::Read(event, reader.is_stale())), (reader, last_read)))
            }
        }
    };
    stream::unfold((reader, None), next).boxed()
}

fn last_wanted(reader: &Reader, until: Option<Until>) -> u64 {
    match until {
        Some(Until::Seq(last)) => last.min(reader.last_seq_at_start()),
        Some(Until::Time(_)) | None => reader.last_seq_at_start(),
    }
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
