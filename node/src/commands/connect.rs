//! Opens, monitors and closes a command's connection to a node.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use sinew_client::streams::StreamError;
use sinew_client::{
    AnnounceError, Client, ConnectError, ConnectionEvent, Events, FlushError, Limit, PublishError, Reconnect, Refusal,
    RefusedRun,
};
use sinew_link::DialError;
use sinew_node::Address;
use sinew_wire::cause::{Cause, without_advice};
use tokio::time::timeout;

use super::hints::Port;
use super::target::Target;
use crate::cli::Common;
use crate::exit::{self, Code, failure};
use crate::output::Output;

/// How long an interrupted or failed command waits for the node.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects as the common flags say. `name` appears in the node's list of clients.
pub(crate) async fn connect(common: &Common, name: &str, reconnect: Reconnect) -> anyhow::Result<Client> {
    connect_or_wait(common, name, reconnect, false).await
}

/// Like [`connect`]. With `waits`, it also retries the first connection as `reconnect` says.
pub(super) async fn connect_or_wait(
    common: &Common,
    name: &str,
    reconnect: Reconnect,
    waits: bool,
) -> anyhow::Result<Client> {
    let builder = Target::of(common)?.builder(common, name);
    let builder = if waits { builder.retry_first() } else { builder };
    builder.reconnect(reconnect).connect().await.map_err(|error| explained(error, common))
}

/// Like [`connect`], for a command that answers no request. It reconnects.
pub(crate) async fn connect_watcher(common: &Common, name: &str, reads_arrays: bool) -> anyhow::Result<Client> {
    let builder = Target::of(common)?.builder(common, name).watcher();
    let builder = if reads_arrays { builder.arrays() } else { builder };
    builder.reconnect(Reconnect::default()).connect().await.map_err(|error| explained(error, common))
}

/// Like [`connect`], for a command that stores messages again or converts them itself. It gets their arrays unchanged,
/// and reconnects.
pub(crate) async fn connect_copier(common: &Common, name: &str) -> anyhow::Result<Client> {
    let builder = Target::of(common)?.builder(common, name).arrays();
    builder.reconnect(Reconnect::default()).connect().await.map_err(|error| explained(error, common))
}

/// Like [`connect`], for a command about the node that it connects to. It never takes another node than those named.
pub(crate) async fn connect_to_named(common: &Common, name: &str) -> anyhow::Result<Client> {
    let builder = Target::of(common)?.builder(common, name).discover_servers(false);
    builder.reconnect(Reconnect::never()).connect().await.map_err(|error| explained(error, common))
}

/// Opens another connection with the identity and socket of `first`. It does not reconnect.
pub(crate) async fn connect_beside(common: &Common, name: &str, first: &Client) -> anyhow::Result<Client> {
    Ok(Target::of(common)?.builder(common, name).reconnect(Reconnect::never()).beside(first).connect().await?)
}

/// Adds a hint for the usual causes: no node, no identity, or the mesh or admin port in place of the client port.
fn explained(error: ConnectError, common: &Common) -> anyhow::Error {
    let port = |server: &Address| match server {
        _ if server.web().is_some() => None,
        Address::Quic { port, .. } | Address::Tls { port, .. } => Port::Clients.instead_of(*port),
        _ => None,
    };
    let cause = error.refusal().and_then(Refusal::cause);
    let hint = match (&error, &common.identity) {
        (ConnectError::Dial(DialError::TimedOut { .. }) | ConnectError::Timeout { .. }, None)
            if common.named_servers().is_empty() =>
        {
            Some("the node on this host may be stopped or overloaded".to_owned())
        }
        (ConnectError::Dial(_), None) if common.named_servers().is_empty() => {
            Some("to start a node: sinew up".to_owned())
        }
        (ConnectError::Refused { refusal: Refusal::Realm(_), .. }, _) => {
            Some("add --realm NAME, or --identity with a file from `sinew grant`".to_owned())
        }
        (_, None) if cause == Some(Cause::UnknownKey) => {
            // The node suggests admitting this key, but it exists only for this run.
            let text = error.to_string();
            let reason = without_advice(&text);
            return failure(Code::Denied, format!("{reason}; add --identity with a file from `sinew grant`"));
        }
        _ if cause == Some(Cause::WrongLogin) => {
            Some("the operator makes or replaces a password with `sinew grant NAME --secret`".to_owned())
        }
        (ConnectError::Refused { .. }, _) => None,
        _ => common.servers().iter().find_map(port),
    };
    let error = anyhow::Error::from(error);
    let code = exit::code_of(&error);
    match hint {
        Some(hint) if code != Code::Usage => failure(code, format!("{}; {hint}", exit::words(&error))),
        _ => error,
    }
}

/// Runs `work` and closes the connections if it fails, so that the node frees their state without waiting for a
/// timeout. On success `work` closes them itself.
pub(crate) async fn close_on_error<T>(
    clients: &[Client],
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let done = work.await;
    // Don't wait for an unreachable node. The error of `work` matters more than one from closing.
    if done.as_ref().is_err_and(|error| exit::code_of(error) != Code::CannotConnect) {
        let _ = timeout(CLOSE_TIMEOUT, join_all(clients.iter().map(Client::close))).await;
    }
    done.map_err(|error| with_denial(error, clients))
}

/// Replaces the error of a denied publish with the node's reason, which names the line of the access list.
fn with_denial(error: anyhow::Error, clients: &[Client]) -> anyhow::Error {
    let may_be_denial =
        matches!(error.downcast_ref(), Some(PublishError::Refused(RefusedRun::Denied) | PublishError::Closed))
            || matches!(error.downcast_ref(), Some(StreamError::Closed))
            || matches!(error.downcast_ref(), Some(FlushError::Denied | FlushError::Closed));
    let denial = clients.iter().find_map(Client::last_denial).filter(|_| may_be_denial);
    denial.map_or(error, |reason| failure(Code::Denied, reason.to_string()))
}

/// Resolves when access control drops a published message or shuts the client out.
pub(super) async fn denied(mut events: Events) -> anyhow::Error {
    while let Some(event) = events.next().await {
        match event {
            ConnectionEvent::PublishDenied { reason, .. } => return failure(Code::Denied, reason.to_string()),
            ConnectionEvent::Lost { error } if error.is_denied() => return failure(Code::Denied, error.to_string()),
            _ => {}
        }
    }
    std::future::pending().await
}

/// Fails if the node no longer responds, so that an interrupted command exits without waiting for it.
pub(crate) async fn ensure_responsive(client: &Client) -> anyhow::Result<()> {
    let silent = |words| Err(failure(Code::CannotConnect, words));
    let Some(connection) = client.connection() else {
        return silent("interrupted while it was not connected to a node".to_owned());
    };
    let flushed = async {
        loop {
            match client.flush().await {
                // The current connection was just lost.
                lost @ Err(FlushError::Disconnected { .. }) if client.connection().is_none() => return lost,
                // The error is about an earlier connection.
                Err(FlushError::Disconnected { .. }) => {}
                flushed => return flushed,
            }
        }
    };
    match timeout(CLOSE_TIMEOUT, flushed).await {
        Ok(Ok(())) => Ok(()),
        _ => silent(format!("interrupted, and {} does not answer", connection.server)),
    }
}

/// Waits at most `limit` for the node's response.
pub(crate) async fn within<T, E>(
    limit: Duration,
    what: &str,
    work: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T>
where
    E: Into<anyhow::Error>,
{
    match timeout(limit, work).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(failure(Code::TimedOut, format!("{what}: no answer within {limit:?}"))),
    }
}

/// Explains a refused lease. The refusal carries only the bound, so the requested time shows whether it is the minimum
/// or the maximum.
pub(super) fn lease_refused(error: AnnounceError, asked: Duration) -> anyhow::Error {
    match error {
        AnnounceError::Refused(Refusal::Limit { limit: Limit::LeaseTtl, allowed }) => {
            let allowed = Duration::from_millis(allowed);
            let (bound, key) = if asked < allowed { ("at least", "lease_min") } else { ("at most", "lease_max") };
            failure(
                Code::Usage,
                format!(
                    "--ttl {asked:?}: the node grants {bound} {allowed:?} (limit {}); see limits.{key}",
                    Limit::LeaseTtl
                ),
            )
        }
        error => error.into(),
    }
}

/// The reconnect policy of short-lived commands: try again or at another server, but not forever.
pub(super) fn few_retries() -> Reconnect {
    Reconnect { max_attempts: Some(3), ..Reconnect::default() }
}

/// Reports connection events on stderr.
pub(super) async fn report_events(mut events: Events, output: Output) {
    while let Some(event) = events.next().await {
        match event {
            ConnectionEvent::Disconnected { reason, .. } => output.say(format_args!("disconnected: {reason}")),
            ConnectionEvent::Connected { server, .. } => output.say(format_args!("connected to {server}")),
            ConnectionEvent::SubscriptionLost { pattern, reason } => {
                output.say(format_args!("subscription to {pattern} lost: {reason}"));
            }
            ConnectionEvent::Lost { error } => output.say(format_args!("gave up: {error}")),
            _ => {}
        }
    }
}

/// Waits until all nodes know the clients' subscriptions and services, then prints `ready`. Scripts wait for that line,
/// so it is printed even when quiet.
pub(super) async fn settle(clients: &[Client], common: &Common, output: Output) -> anyhow::Result<()> {
    // With one server, one request covers all connections. With several, each connection asks its own node.
    let asked = clients.iter().take(if Target::of(common)?.is_one_node() { 1 } else { clients.len() });
    let limit = common.timeout();
    let settled = stream::iter(asked).map(|client| client.settle(limit)).buffered(64);
    let missing = settled.try_fold(0, async |most, settled| Ok(most.max(settled.missing))).await?;
    if missing > 0 {
        let text = format!("{missing} nodes of the realm did not confirm the subscription within {limit:?}");
        return Err(failure(Code::TimedOut, text));
    }
    output.say_always("ready");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_too_short_or_too_long() {
        let words = |asked, allowed| {
            let refused = AnnounceError::Refused(Refusal::Limit { limit: Limit::LeaseTtl, allowed });
            lease_refused(refused, Duration::from_secs(asked)).to_string()
        };
        assert_eq!(words(1, 10_000), "--ttl 1s: the node grants at least 10s (limit lease_ttl); see limits.lease_min");
        assert_eq!(
            words(7_200, 3_600_000),
            "--ttl 7200s: the node grants at most 3600s (limit lease_ttl); see limits.lease_max"
        );
        assert_eq!(lease_refused(AnnounceError::Closed, Duration::ZERO).to_string(), "the client is closed");
    }
}
