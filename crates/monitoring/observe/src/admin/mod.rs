//! The admin HTTP server: health, metrics and snapshots of one node.

mod accept;
mod access;
mod config;
mod connection;
mod dashboard;
mod error;
mod head;
mod listener;
mod pass;
mod route;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use self::accept::accept;
use self::access::Access;
pub use self::config::{AdminConfig, Guard};
use self::connection::{Caller, Slots, limit_concurrency};
pub use self::dashboard::console_file;
use self::error::error;
use self::listener::Listener;
pub use self::pass::LocalPass;
use self::route::metrics_page;
pub use self::route::{Query, Route, RouteError};
use crate::api::Drained;
use crate::{Health, Registry, Scope, Viewers};

/// The built-in paths, listed in the 404 response.
const PATHS: [&str; 15] = [
    "/",
    "/livez",
    "/readyz",
    "/healthz",
    "/metrics",
    "/api/v1/node",
    "/api/v1/peers",
    "/api/v1/clients",
    "/api/v1/services",
    "/api/v1/calls",
    "/api/v1/topics",
    "/api/v1/pool",
    "/api/v1/history",
    "/api/v1/live",
    "/api/v1/drain",
];

/// Takes a JSON snapshot for a request. Runs on a blocking thread.
pub type View = Arc<dyn Fn() -> Value + Send + Sync>;

/// What `/api/v1/` shows.
#[derive(Clone)]
pub struct Views {
    /// The node: identity, addresses, limits, uptime.
    pub node: View,
    /// The other nodes of the realm.
    pub peers: View,
    /// Connected clients.
    pub clients: View,
    /// Services of the realm.
    pub services: View,
    /// Open calls, procedures that were called, providers.
    pub calls: View,
    /// Topics and their subscriber counts.
    pub topics: View,
    /// Links to other nodes.
    pub pool: View,
    /// The realm's traffic over the last 15 minutes.
    pub history: View,
    /// The viewers of the live view.
    pub live: Viewers,
    /// Further routes.
    pub routes: Vec<Route>,
}

impl fmt::Debug for Views {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Views").finish_non_exhaustive()
    }
}

/// A running admin server. Stops when [`Admin::shutdown`] is called or it is dropped.
#[derive(Debug)]
pub struct Admin<Address = SocketAddr> {
    address: Address,
    drain: watch::Sender<bool>,
    drained: watch::Sender<Option<Drained>>,
    stop: watch::Sender<bool>,
    task: tokio::task::JoinHandle<()>,
}

#[derive(Debug)]
struct Sources {
    registry: Registry,
    health: Health,
    views: Views,
    answer_timeout: Duration,
    drain: watch::Sender<bool>,
    drained: watch::Receiver<Option<Drained>>,
    stopped: watch::Receiver<bool>,
}

impl Admin {
    /// Serves on `listener`, in a task of the current tokio runtime.
    ///
    /// Fails when the listener has no address.
    pub fn serve(
        listener: TcpListener,
        registry: Registry,
        health: Health,
        views: Views,
        config: AdminConfig,
    ) -> std::io::Result<Self> {
        let address = listener.local_addr()?;
        let open = views.routes.iter().filter(|route| route.is_open).map(|route| route.path).collect();
        let access = Access {
            token: config.token.clone(),
            open,
            trust_loopback: config.trust_loopback,
            guard: config.guard.clone(),
        };
        Ok(Self::start(Listener::Tcp(listener), address, Some(access), (registry, health, views), config))
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

#[cfg(unix)]
impl Admin<()> {
    /// Serves everybody who can connect to the current `listener`, without a token. The socket's permissions must keep
    /// others out.
    pub fn serve_private(
        listener: watch::Receiver<Arc<tokio::net::UnixListener>>,
        registry: Registry,
        health: Health,
        views: Views,
    ) -> Self {
        Self::start(Listener::Unix(listener), (), None, (registry, health, views), AdminConfig::default())
    }
}

impl<Address> Admin<Address> {
    fn start(
        listener: Listener,
        address: Address,
        access: Option<Access>,
        (registry, health, views): (Registry, Health, Views),
        config: AdminConfig,
    ) -> Self {
        let (stop, stopped) = watch::channel(false);
        let drain = watch::Sender::new(false);
        let (drained, outcome) = watch::channel(None);
        let answer_timeout = config.answer_timeout;
        let sources = Sources {
            registry,
            health,
            views,
            answer_timeout,
            drain: drain.clone(),
            drained: outcome,
            stopped: stopped.clone(),
        };

        let mut routes = routes(Arc::new(sources)).layer(from_fn_with_state(Slots::new(&config), limit_concurrency));
        if let Some(access) = access {
            routes = routes.layer(from_fn_with_state(access, access::check));
        }

        let task = tokio::spawn(accept(listener, routes, config, stopped));
        Self { address, drain, drained, stop, task }
    }

    /// Waits for a drain request. Requests are refused while this is not being awaited. Cancel safe.
    pub async fn drain_requested(&self) {
        // Can't fail: `self` holds the sender.
        let _ = self.drain.subscribe().wait_for(|asked| *asked).await;
    }

    /// Answers the drain requests that wait, with the number of messages that the node has lost.
    pub fn report_drain(&self, discarded: u64) {
        self.drained.send_replace(Some(Drained { discarded: Some(discarded) }));
    }

    /// Stops accepting and waits up to 2 s for open responses to finish.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        if let Err(error) = (&mut self.task).await {
            warn!(%error, "the admin server failed");
        }
    }
}

impl<Address> Drop for Admin<Address> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn routes(sources: Arc<Sources>) -> Router {
    let view = |view: &View| {
        let view = Arc::clone(view);
        get(move |State(sources)| respond_blocking(sources, move |_| Json(view()).into_response()))
    };
    let mut paths = PATHS.to_vec();
    let mut router = dashboard::routes();
    for route in sources.views.routes.iter().cloned() {
        let path = route.path;
        let is_action = route.is_action;
        let respond = move |State(sources), RawQuery(query), headers: HeaderMap| {
            let is_refused = is_action && headers.contains_key(header::ORIGIN);
            respond_blocking(
                sources,
                move |_| if is_refused { refuse_web_page() } else { route.respond(query, &headers) },
            )
        };
        router = router.route(path, if is_action { post(respond) } else { get(respond) });
        paths.push(path);
    }
    router
        .route("/livez", get(|State(sources): State<Arc<Sources>>| async move { sources.health(Scope::Live) }))
        .route("/readyz", get(readiness))
        .route("/healthz", get(nats_health))
        .route("/metrics", get(metrics))
        .route("/api/v1/node", view(&sources.views.node))
        .route("/api/v1/peers", view(&sources.views.peers))
        .route("/api/v1/services", view(&sources.views.services))
        .route("/api/v1/calls", view(&sources.views.calls))
        .route("/api/v1/pool", view(&sources.views.pool))
        .route("/api/v1/clients", view(&sources.views.clients))
        .route("/api/v1/history", view(&sources.views.history))
        .route("/api/v1/live", get(live))
        .route("/api/v1/drain", post(drain))
        .route("/api/v1/topics", view(&sources.views.topics))
        .fallback(|| async move { error(StatusCode::NOT_FOUND, "no such path", json!(paths)) })
        .with_state(sources)
}

impl Sources {
    fn health(&self, scope: Scope) -> Response {
        let report = self.health.report(scope);
        let status = if report.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        (status, Json(report)).into_response()
    }
}

async fn readiness(State(sources): State<Arc<Sources>>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let mut parameters = form_urlencoded::parse(query.as_bytes());
    let needs_store = parameters.any(|(name, value)| name == "store" && !matches!(&*value, "false" | "0"));
    sources.health(if needs_store { Scope::Store } else { Scope::Ready })
}

/// The health check of nats-server. Its Helm chart marks the liveness probe with a parameter.
async fn nats_health(State(sources): State<Arc<Sources>>, RawQuery(query): RawQuery) -> Response {
    let is_liveness = query.is_some_and(|query| query.split('&').any(|pair| pair == "js-enabled-only=true"));
    match sources.health.report(if is_liveness { Scope::Live } else { Scope::Ready }).ok {
        true => Json(serde_json::json!({ "status": "ok" })).into_response(),
        false => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(serde_json::json!({ "status": "unavailable" }))).into_response()
        }
    }
}

async fn metrics(State(sources): State<Arc<Sources>>, headers: HeaderMap) -> Response {
    respond_blocking(sources, move |sources| metrics_page(&sources.registry, &headers)).await
}

fn refuse_web_page() -> Response {
    error(StatusCode::FORBIDDEN, "a web page can't request a drain", Value::Null)
}

/// Passes a drain request to the program that runs the node. Browser requests are refused: any site could send one.
///
/// With `?wait`, the answer is the outcome, for which nobody could ask once the node has ended.
async fn drain(
    State(sources): State<Arc<Sources>>,
    Extension(caller): Extension<Arc<Caller>>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return refuse_web_page();
    }
    if sources.drain.send(true).is_err() {
        let words = "the program that runs this node does not accept drain requests";
        return error(StatusCode::NOT_IMPLEMENTED, words, Value::Null);
    }

    if query.as_deref() == Some("wait") {
        caller.outlive_max_age();
        let (mut drained, mut stopped) = (sources.drained.clone(), sources.stopped.clone());
        tokio::select! {
            _ = drained.changed() => {}
            _ = stopped.wait_for(|stop| *stop) => {}
        }
    }

    let outcome = *sources.drained.borrow();
    match outcome {
        Some(drained) => Json(drained).into_response(),
        None => (StatusCode::ACCEPTED, Json(json!({ "draining": true }))).into_response(),
    }
}

/// Streams frames as server-sent events.
async fn live(
    State(sources): State<Arc<Sources>>,
    Extension(caller): Extension<Arc<Caller>>,
    request: HeaderMap,
) -> Response {
    let (viewers, reader) = (&sources.views.live, Arc::clone(&caller));
    let mut stopped = sources.stopped.clone();
    let stopped = async move { _ = stopped.wait_for(|stop| *stop).await };
    let Some(response) = viewers.respond(&request, stopped, move || reader.record_read()) else {
        let detail = json!({ "limit": "viewers", "max": viewers.max() });
        return error(StatusCode::SERVICE_UNAVAILABLE, "too many viewers", detail);
    };
    caller.become_viewer();
    response
}

/// Builds a response on a blocking thread, so that a large snapshot does not delay messages.
async fn respond_blocking(
    sources: Arc<Sources>,
    answer: impl FnOnce(&Sources) -> Response + Send + 'static,
) -> Response {
    let limit = sources.answer_timeout;
    match timeout(limit, tokio::task::spawn_blocking(move || answer(&sources))).await {
        Ok(Ok(response)) => response,
        Ok(Err(panic)) => {
            warn!(%panic, "a view for the admin server failed");
            error(StatusCode::INTERNAL_SERVER_ERROR, "the view failed", Value::Null)
        }
        Err(_) => {
            error(StatusCode::GATEWAY_TIMEOUT, "no answer in time", json!({ "limit_ms": limit.as_millis() as u64 }))
        }
    }
}
