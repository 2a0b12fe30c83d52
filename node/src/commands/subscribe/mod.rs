//! `sinew sub`: subscribes and prints messages.

mod csv;
mod print;
pub(super) mod stored;

use std::pin::pin;

use futures::future::{OptionFuture, join, join_all};
use futures::{Stream, stream};
use sinew_client::{Client, SubscribeError, Subscription, View};
use tokio::time::{sleep, timeout};

use self::print::{Item, Printer, SKIPPED};
use self::stored::Stored;
use super::connect::{
    CLOSE_TIMEOUT, close_on_error, connect_watcher, ensure_responsive, report_events, settle, within,
};
use super::signals::Signals;
use crate::cli::{Common, Redelivery, Subscribe};
use crate::exit::{Code, failure, partial};
use crate::output::Output;
use crate::stdout::stdout_closed;

pub(crate) async fn run(subscribe: Subscribe, common: Common, output: Output) -> anyhow::Result<Code> {
    if common.explicit_timeout().is_some() && subscribe.count.is_none() && subscribe.duration.is_none() {
        output.hint("--timeout only limits the wait for the node; use --for to stop after a time");
    }
    let Redelivery { ack_wait, max_deliveries, order_by } = &subscribe.replay.redelivery;
    if subscribe.replay.consumer.is_none() && (ack_wait.is_some() || max_deliveries.is_some()) {
        return Err(failure(Code::Usage, "--ack-wait and --max-deliveries need --consumer"));
    }
    if subscribe.replay.consumer.is_none() && order_by.is_some() {
        return Err(failure(Code::Usage, "--order-by needs --consumer"));
    }
    // A consumer or a group must not take a message that it cannot print, so the node converts for them.
    let is_shared = subscribe.replay.consumer.is_some() || subscribe.queue.is_some();
    let reads_arrays = !is_shared && (subscribe.last || subscribe.replay.from.is_some());
    let client = connect_watcher(&common, "sinew sub", reads_arrays).await?;
    tokio::spawn(report_events(client.events(), output));
    // Handle signals before subscribing: a script may send one as soon as it sees the subscription.
    let signals = Signals::listen()?;
    close_on_error(std::slice::from_ref(&client), listen(&client, &subscribe, &common, signals, output)).await
}

/// Why the command stops before `--count` messages are printed.
#[derive(Debug, Clone, Copy)]
enum End {
    Interrupted,
    /// `--timeout` expired.
    TimedOut,
    /// `--for` expired.
    Over,
    /// Standard output was closed.
    StdoutClosed,
}

async fn listen(
    client: &Client,
    subscribe: &Subscribe,
    common: &Common,
    mut signals: Signals,
    output: Output,
) -> anyhow::Result<Code> {
    if subscribe.replay.from.is_some() || subscribe.replay.consumer.is_some() {
        return replay(client, subscribe, common, signals, output).await;
    }
    let mut printer = Printer::new(subscribe, output);
    let beginning = async {
        let is_stale = subscribe.last && are_values_stale(client, subscribe, common).await?;
        anyhow::Ok((begin_all(client, subscribe, common, output).await?, is_stale))
    };
    let (subscriptions, is_stale) = tokio::select! {
        begun = beginning => begun?,
        () = signals.next() => return leave(client, End::Interrupted, printer).await,
    };
    if is_stale {
        output.say_always("stale: the node is cut off from its realm, or is catching up; check `sinew peers`");
    }
    let ensure_current = |end: Option<End>, has_skipped: bool| match end {
        None | Some(End::Over) if has_skipped && !subscribe.replay.stale => Err(partial(SKIPPED)),
        None | Some(End::Over) if is_stale && !subscribe.replay.stale => {
            Err(partial("the retained values may be out of date"))
        }
        _ => Ok(()),
    };

    let mut events =
        stream::select_all(subscriptions.into_iter().map(|one| Box::pin(items(one, subscribe.queue.is_some()))));
    let mut stopped = pin!(stopped(subscribe, common, signals));
    let end = tokio::select! {
        printed = printer.print(&mut events) => {
            printed?;
            None
        }
        end = &mut stopped => Some(end),
    };
    let has_skipped = printer.has_skipped;
    if subscribe.queue.is_some() {
        // Unsubscribing, unlike closing, hands the unread messages to the other group members.
        drop(events);
    }
    if let Some(end) = end {
        let code = leave(client, end, printer).await?;
        return ensure_current(Some(end), has_skipped).map(|()| code);
    }
    // All messages have arrived. Close now, so that a slow reader of stdout does not hold up the node.
    let end = tokio::select! {
        (closed, written) = join(client.close(), printer.finish()) => {
            written?;
            closed?;
            return ensure_current(None, has_skipped).map(|()| Code::Ok);
        }
        end = &mut stopped => end,
    };
    leave(client, end, printer).await
}

/// Asks what a view of the retained values would say. The views have single topics, so that they load next to nothing.
async fn are_values_stale(client: &Client, subscribe: &Subscribe, common: &Common) -> anyhow::Result<bool> {
    let topic_in = |pattern: &String| {
        let tokens = pattern.split('.').map(|token| if matches!(token, "*" | ">") { "_" } else { token });
        tokens.collect::<Vec<_>>().join(".")
    };
    let topics: Vec<_> = subscribe.patterns.iter().map(topic_in).collect();

    // The subscription reports what is wrong with a pattern.
    let views = join_all(topics.into_iter().map(|topic| client.retained(topic)).collect::<Vec<_>>());
    let timed_out = sleep(common.timeout());
    let views = within(common.timeout(), "subscribe", async { Ok::<_, SubscribeError>(views.await) }).await?;
    let is_stale = || views.iter().flatten().any(|view| !view.is_complete());

    // A command without an end prints a late value when it comes.
    let needs_values = !subscribe.replay.stale && (subscribe.count.is_some() || subscribe.duration.is_some());
    if needs_values && is_stale() {
        tokio::select! {
            _ = join_all(views.iter().flatten().map(View::wait_complete).collect::<Vec<_>>()) => {}
            () = timed_out => {}
            true = is_alone(client, common) => {}
        }
    }
    Ok(is_stale())
}

/// Whether no other node is up, so that no value can be on its way.
async fn is_alone(client: &Client, common: &Common) -> bool {
    client.settle(common.timeout()).await.is_ok_and(|settled| settled.nodes == 0)
}

async fn replay(
    client: &Client,
    subscribe: &Subscribe,
    common: &Common,
    mut signals: Signals,
    output: Output,
) -> anyhow::Result<Code> {
    let mut printer = Printer::new(subscribe, output);
    let mut stored = signals.unless(Stored::open(client, subscribe)).await?;
    output.say(format_args!("reading {}", subscribe.patterns.join(" ")));
    if subscribe.settle {
        output.say_always("ready");
    }
    let end = tokio::select! {
        printed = stored.print(&mut printer) => printed.map(|()| None)?,
        end = stopped(subscribe, common, signals) => Some(end),
    };

    if end.is_none() {
        stored.ensure_whole(client, printer.has_skipped).await?;
    }
    stored.close(&mut printer).await?;
    if let Some(end) = end {
        return leave(client, end, printer).await;
    }
    client.close().await?;
    Ok(Code::Ok)
}

async fn stopped(subscribe: &Subscribe, common: &Common, mut signals: Signals) -> End {
    // --timeout limits the wait for messages only together with --count.
    let explicit_timeout = common.explicit_timeout().filter(|_| subscribe.count.is_some());
    tokio::select! {
        () = signals.next() => End::Interrupted,
        Some(()) = OptionFuture::from(explicit_timeout.map(sleep)) => End::TimedOut,
        Some(()) = OptionFuture::from(subscribe.duration.map(sleep)) => End::Over,
        () = stdout_closed() => End::StdoutClosed,
    }
}

/// Stops early. Messages already received are printed, if stdout is still read, and acknowledged.
async fn leave(client: &Client, end: End, mut printer: Printer) -> anyhow::Result<Code> {
    let (code, why) = match end {
        End::Interrupted => (Code::Failure, "interrupted"),
        End::TimedOut => (Code::TimedOut, "timed out"),
        End::Over => (Code::TimedOut, "the time is over"),
        End::StdoutClosed => {
            let _ = timeout(CLOSE_TIMEOUT, client.close()).await;
            return Ok(Code::Ok);
        }
    };
    // The connection is already closed if all messages arrived.
    let closed = printer.is_done();
    let goodbye = async {
        if !closed {
            ensure_responsive(client).await?;
            client.close().await?;
        }
        anyhow::Ok(())
    };
    let (written, said) = join(timeout(CLOSE_TIMEOUT, printer.finish()), goodbye).await;
    said?;
    match (written, printer.missing()) {
        (Err(_), _) => Err(failure(code, format!("{why}, and nobody has read the last messages: they are lost"))),
        (Ok(Err(error)), _) => Err(error.into()),
        (Ok(Ok(())), None) => Ok(Code::Ok),
        (Ok(Ok(())), Some((came, count))) => Err(failure(code, format!("{why}: {came} of {count} messages came"))),
    }
}

async fn begin_all(
    client: &Client,
    subscribe: &Subscribe,
    common: &Common,
    output: Output,
) -> anyhow::Result<Vec<Subscription>> {
    let mut subscriptions = Vec::new();
    for pattern in &subscribe.patterns {
        let begin = begin(client, pattern, subscribe);
        subscriptions.push(within(common.timeout(), "subscribe", begin).await?);
    }
    output.say(format_args!("listening to {}", subscribe.patterns.join(" ")));
    if subscribe.settle {
        settle(std::slice::from_ref(client), common, output).await?;
    }
    Ok(subscriptions)
}

async fn begin(client: &Client, pattern: &str, subscribe: &Subscribe) -> Result<Subscription, SubscribeError> {
    let mut builder = client.subscription(pattern).policy(subscribe.policy.into());
    if let Some(group) = &subscribe.queue {
        builder = builder.queue_group(group.clone());
    }
    if let Some(messages) = subscribe.buffer {
        builder = builder.buffer(messages);
    }
    if let Some(every) = subscribe.every {
        builder = builder.every(every.duration());
    }
    if subscribe.last {
        builder = builder.last_values();
    }
    builder.subscribe().await
}

/// Yields a subscription's messages, then the reason it ended. A group member takes them one by one, so that it takes
/// none beyond `--count`.
fn items(subscription: Subscription, in_group: bool) -> impl Stream<Item = Result<Item, SubscribeError>> {
    stream::unfold(Some(subscription), move |subscription| async move {
        let mut subscription = subscription?;
        let item = if in_group {
            subscription.next().await.map(Item::Single)
        } else {
            subscription.next_run().await.map(Item::Run)
        };
        match item {
            Some(event) => Some((Ok(event), Some(subscription))),
            None => Some((Err(subscription.end_reason().unwrap_or(SubscribeError::Closed)), None)),
        }
    })
}
