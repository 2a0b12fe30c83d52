//! Serves a procedure: by a command that is run for each call, by workers that keep running, by a TCP service, by
//! a command that is run for each tunnel, or by an echo.

mod exec;
mod stdio;
mod tunnels;
mod workers;

use std::sync::Arc;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use futures::TryFutureExt;
use serde_json::json;
use sinew_client::{AnnounceError, AppError, CachePolicy, Client, Reconnect, Request, ServeBuilder, Serving};

use self::stdio::Commands;
use self::workers::Workers;
use super::connect::{close_on_error, connect_or_wait, ensure_responsive, lease_refused, report_events, within};
use super::signals::Signals;
use crate::cli::{Common, Serve};
use crate::exit::Code;
use crate::logging::ConnectionLog;
use crate::output::Output;
use crate::runtime::raise_file_limit;

/// Largest result that callers' nodes cache.
const CACHED_BYTES: u32 = 1 << 20;

/// Largest input stream that is echoed as a single result, in bytes.
const MAX_ECHO: usize = 64 << 20;

pub(crate) async fn run(serve: Serve, common: Common, output: Output) -> anyhow::Result<Code> {
    let mut signals = Signals::listen()?;
    let client =
        signals.unless(connect_or_wait(&common, "sinew serve", Reconnect::default(), serve.wait_for_node)).await?;
    tokio::spawn(report_events(client.events(), output));
    close_on_error(std::slice::from_ref(&client), provide(&client, &serve, &common, signals, output)).await
}

async fn provide(
    client: &Client,
    serve: &Serve,
    common: &Common,
    mut signals: Signals,
    output: Output,
) -> anyhow::Result<Code> {
    let command = serve.exec.as_deref().filter(|_| !serve.echo);
    let workers = command.zip(serve.workers).map(|(command, count)| Workers::start(command, &serve.name, count));
    let workers = workers.transpose().context("can't start the workers")?;
    let exec = command.filter(|_| workers.is_none()).map(|command| exec::Exec::new(command, &serve.name));
    let exec = exec.transpose().context("can't run sh")?;

    let log = ConnectionLog::start(common)?;
    let commands = serve.stdio.as_ref().map(|line| Commands::new(line, &serve.name, serve.concurrency, log.clone()));
    let commands = commands.transpose().context("can't run sh")?;
    let begin = begin(client.serve(&serve.name), serve, exec, workers, commands.clone(), log.clone())
        .map_err(|error| lease_refused(error, serve.ttl));
    let serving = signals.unless(within(common.timeout(), "serve", begin)).await?;
    let words = format!("serving {}, until interrupted", serving.name());
    let ttl_ms = serving.ttl().as_millis() as u64;
    output.result(&json!({ "event": "serving", "name": serving.name(), "ttl_ms": ttl_ms }), words)?;

    let served = serve_until_interrupted(client, serving, signals, output).await;
    if let Some(commands) = commands {
        commands.ended().await;
    }
    log.flush();
    served
}

/// Takes `serving`, so that its calls end however this function returns.
async fn serve_until_interrupted(
    client: &Client,
    serving: Serving,
    mut signals: Signals,
    output: Output,
) -> anyhow::Result<Code> {
    tokio::select! {
        () = signals.next() => {}
        ended = serving.ended() => return Err(ended.into()),
    }
    ensure_responsive(client).await?;
    match serving.open_calls() {
        0 => {}
        open => output.say(format_args!("waiting for {open} open calls; interrupt again to leave at once")),
    }
    tokio::select! {
        stopped = serving.stop() => stopped?,
        () = signals.next() => output.say("left with calls open"),
    }
    client.close().await?;
    Ok(Code::Ok)
}

async fn begin(
    mut builder: ServeBuilder,
    serve: &Serve,
    exec: Option<exec::Exec>,
    workers: Option<Workers>,
    commands: Option<Arc<Commands>>,
    log: ConnectionLog,
) -> Result<Serving, AnnounceError> {
    builder = builder.ttl(serve.ttl).concurrency(serve.workers.unwrap_or(serve.concurrency));
    for (key, value) in &serve.metadata {
        builder = builder.metadata(key, value);
    }
    if let Some(weight) = serve.weight {
        builder = builder.weight(weight);
    }
    if let Some(about) = &serve.about {
        builder = builder.about(about);
    }
    if serve.idempotent {
        builder = builder.idempotent();
    }
    if let Some(ttl) = serve.cache {
        let ttl_ms = u32::try_from(ttl.as_millis()).unwrap_or(u32::MAX);
        let policy = CachePolicy { ttl_ms, max_bytes: CACHED_BYTES, ..CachePolicy::default() };
        builder = builder.cache(if serve.cache_shared { policy.shared() } else { policy });
    }
    if let Some(target) = serve.tcp.clone() {
        raise_file_limit();
        return builder
            .accept_late()
            .stream_handler(move |request| tunnels::connect(target.clone(), request, log.clone()))
            .await;
    }
    if let Some(commands) = commands {
        raise_file_limit();
        return builder.accept_late().stream_handler_with(commands, Commands::serve).await;
    }
    if let Some(workers) = workers.map(Arc::new) {
        let handler = move |request: Request| {
            let workers = Arc::clone(&workers);
            async move { workers.call(&request.body).await }
        };
        return builder.handler(handler).await;
    }
    let Some(command) = exec.map(Arc::new) else {
        return builder.endless().stream_handler(echo).await;
    };
    builder
        .handler(move |request| {
            let command = Arc::clone(&command);
            async move { command.run(request).await }
        })
        .await
}

/// Echoes the input, as a stream if the caller asked for one.
async fn echo(mut request: Request) -> Result<Bytes, AppError> {
    let wants_items = request.wants_items();
    let mut whole = BytesMut::from(std::mem::take(&mut request.body));
    while let Some(item) = request.items.next().await {
        if wants_items {
            request.sender.send(item).await?;
        } else if whole.len() + item.len() > MAX_ECHO {
            return Err(AppError::new(413, "the stream is too long to be answered as a whole"));
        } else {
            whole.extend_from_slice(&item);
        }
    }
    Ok(whole.freeze())
}
