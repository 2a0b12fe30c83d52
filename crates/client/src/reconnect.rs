use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use sinew_connection::clock;
use sinew_wire::Refusal;

use crate::backoff::Backoff;
use crate::config::{Config, Reconnect};
use crate::dial::{Connector, Established};
use crate::error::messages::ConnectError;
use crate::events::{ConnectionEvent, DisconnectReason};
use crate::fallback::Fallback;
use crate::relocate::{better_node, configured_server};
use crate::search::Servers;
use crate::session::{Session, SessionEnd, start_session};
use crate::standby::Standby;
use crate::state::Shared;

/// A client without a connection warns after this time, which a restart of its node does not take, and then regularly.
const FIRST_WARNING: Duration = Duration::from_secs(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The task that runs a client's sessions and reconnects between them.
struct ConnectionTask {
    shared: Arc<Shared>,
    servers: Servers,
    connector: Arc<Connector>,
}

/// Closes the client however the task ends, even by a panic or with its runtime, so that no handle waits forever.
impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.shared.end();
    }
}

/// Connects and spawns the [`ConnectionTask`]. The future is boxed so that it is compiled here, not in each user's
/// crate.
pub(crate) fn connect_and_spawn(
    servers: Servers,
    connector: Connector,
    config: Config,
) -> BoxFuture<'static, Result<Arc<Shared>, ConnectError>> {
    Box::pin(async move {
        let connector = Arc::new(connector);
        let mut backoff = Backoff::new(if config.retry_first { config.reconnect } else { Reconnect::never() });
        let established = loop {
            let error = match servers.search(&connector).found().await {
                Ok(established) => break established,
                Err(error) => servers.judge(error),
            };
            let Some((attempt, delay)) = backoff.after(Some(&error)).filter(|_| !error.is_final()) else {
                return Err(error);
            };
            tracing::warn!(%error, attempt, ?delay, "cannot connect yet, retrying");
            tokio::time::sleep(delay).await;
        };
        let shared = Shared::new(config);
        let mut driver = ConnectionTask { shared: Arc::clone(&shared), servers, connector };
        let session = driver.start_session(established);
        tokio::spawn(driver.run(session));
        Ok(shared)
    })
}

impl ConnectionTask {
    fn start_session(&mut self, established: Established) -> Session {
        let discovered = self.servers.connected(&established.server);
        start_session(established, &self.shared, discovered)
    }

    async fn run(mut self, first: Session) {
        let shared = Arc::clone(&self.shared);
        // A closed or dropped client keeps sending queued messages until the close timeout.
        let over = async {
            shared.closing.cancelled().await;
            let _either = tokio::time::timeout(shared.config.close_timeout, shared.stopped.cancelled()).await;
        };
        tokio::select! {
            biased;
            last = self.keep_connected(first) => shared.emit(last),
            () = over => shared.emit(ConnectionEvent::Closed),
        }
    }

    /// Returns the client's final event.
    async fn keep_connected(&mut self, first: Session) -> ConnectionEvent {
        let mut session = first;
        let mut backoff = Backoff::new(self.shared.config.reconnect);
        loop {
            let since = clock::now();
            let standby = backoff.allow_any().then(|| Standby::new(&self.servers, &self.connector));
            let others = standby.is_some().then_some(&self.servers);
            let node = session.node;
            let mut is_cut_off = false;
            let better = Box::pin(async {
                tokio::select! {
                    next = better_node(&self.shared, &self.connector, others, node) => next,
                    next = configured_server(&self.connector, others, node) => {
                        is_cut_off = true;
                        next
                    }
                }
            });
            let end = session.run(standby, better).await;
            let unconfirmed = self.shared.detach();
            let (reason, next) = match end {
                SessionEnd::Closed => return ConnectionEvent::Closed,
                SessionEnd::Lost(reason) => (reason, None),
                SessionEnd::Moved(_, next) if is_cut_off => (DisconnectReason::CutOff, Some(next)),
                SessionEnd::Moved(reason, next) => (reason, Some(next)),
            };
            backoff.connected(clock::since(since));
            self.servers.lost();
            let at_once = is_node_failure(&reason);
            self.shared.emit(ConnectionEvent::Disconnected { reason, unconfirmed });
            if let Some(established) = next {
                session = self.start_session(*established);
                continue;
            }
            let shared = Arc::clone(&self.shared);
            session = tokio::select! {
                biased;
                () = shared.closing.cancelled() => return ConnectionEvent::Closed,
                () = shared.config.node_ended.cancelled() => {
                    tracing::warn!("the client is closed, because the node that made it was closed or dropped");
                    return ConnectionEvent::Closed;
                }
                reconnected = self.reconnect(&mut backoff, at_once) => match reconnected {
                    Ok(established) => self.start_session(established),
                    Err(error) => {
                        shared.state.lock().shut_out = error.refusal().filter(|_| error.is_denied()).cloned();
                        return ConnectionEvent::Lost { error: Arc::new(error) };
                    }
                },
            };
        }
    }

    /// Tries all servers repeatedly, with a delay before each round.
    async fn reconnect(&self, backoff: &mut Backoff, at_once: bool) -> Result<Established, ConnectError> {
        let since = clock::now();
        let mut warnings = tokio::time::interval_at((since + FIRST_WARNING).into(), WARNING_INTERVAL);
        warnings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut fallback = Fallback::new(&self.servers, &self.connector);
        let mut pause = if at_once { backoff.immediate(self.servers.others()) } else { backoff.after(None) };
        let mut failed = None;
        let mut refused = None;

        while let Some((attempt, delay)) = pause {
            self.shared.emit(ConnectionEvent::Reconnecting { attempt, delay });
            fallback.begin_within(delay + self.servers.head_start());
            let mut round = pin!(async {
                tokio::time::sleep(delay).await;
                self.servers.search(&self.connector).found().await.map_err(|error| self.servers.judge(error))
            });

            let error = loop {
                tokio::select! {
                    biased;
                    found = &mut round => match found {
                        Ok(established) => return Ok(established),
                        Err(error) if error.is_final() => return Err(error),
                        Err(error) => break error,
                    },
                    found = fallback.searched() => match found {
                        Ok(Some(established)) => return Ok(established),
                        Ok(None) => refused = None,
                        // As with a configured server, a proven node's revocation holds on every node.
                        Err(error) if error.is_final() && self.connector.trust.realm.is_some() => return Err(error),
                        Err(error) => refused = Some(error),
                    },
                    _ = warnings.tick() => warn_of_outage(clock::since(since), refused.as_ref().or(failed.as_ref())),
                }
            };

            fallback.begin_within(Duration::ZERO);
            pause = backoff.after(Some(refused.as_ref().unwrap_or(&error)));
            failed = Some(error);
        }

        // A few attempts at closed ports end before the discovered addresses have had their turn.
        let Some(error) = failed else { return Err(ConnectError::GivenUp) };
        fallback.searched().await?.ok_or(error)
    }
}

fn warn_of_outage(time: Duration, error: Option<&ConnectError>) {
    let cause = error.map_or_else(|| "no server answers".to_owned(), ToString::to_string);
    tracing::warn!("the client has had no connection for {} s, and keeps trying: {cause}", time.as_secs());
}

/// Whether the disconnect concerns only that node, so that another may be tried immediately.
const fn is_node_failure(reason: &DisconnectReason) -> bool {
    match reason {
        DisconnectReason::Goodbye(refusal) => matches!(refusal, Refusal::Draining),
        DisconnectReason::Broken(_) | DisconnectReason::Silent(_) => true,
        DisconnectReason::NoStore | DisconnectReason::CutOff => true,
        DisconnectReason::Protocol(_) => false,
    }
}
