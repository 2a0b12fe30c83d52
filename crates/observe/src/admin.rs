//! The admin HTTP server: health, metrics and snapshots of one node.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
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

use crate::access::{self, Access};
use crate::connection::{Caller, Places, serve_in_place};
use crate::door::accept;
use crate::gzip::Encoding;
use crate::metrics::text;
use crate::{Health, Registry, Scope, Viewers};

/// The known paths, listed in the 404 response.
const PATHS: [&str; 13] = [
    "/",
    "/livez",
    "/readyz",
    "/metrics",
    "/api/v1/node",
    "/api/v1/peers",
    "/api/v1/clients",
    "/api/v1/services",
    "/api/v1/calls",
    "/api/v1/topics",
    "/api/v1/pool",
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
    /// The viewers of the live view.
    pub live: Viewers,
}

impl fmt::Debug for Views {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Views").finish_non_exhaustive()
    }
}

/// Limits of the admin server.
#[derive(Debug, Clone)]
pub struct AdminConfig {
    /// Maximum concurrent responses, not counting health checks and viewers; further requests wait. At twice this many
    /// connections, the longest-waiting one is closed to admit a new one. Default 64.
    pub max_connections: usize,
    /// Time to send the head of a request. Default 10 s.
    pub head_timeout: Duration,
    /// Timeout for producing a response (504), and for waiting for a slot (503). Default 10 s.
    pub answer_timeout: Duration,
    /// Maximum lifetime of a connection, to get rid of stalled readers. Default 60 s.
    pub max_age: Duration,
    /// A viewer that reads no frame for this long is disconnected. Default 60 s.
    pub viewer_silence: Duration,
    /// The token for remote requests: letters, digits and `-._~`. The default, `None`, refuses them.
    pub token: Option<String>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            max_connections: 64,
            head_timeout: Duration::from_secs(10),
            answer_timeout: Duration::from_secs(10),
            max_age: Duration::from_secs(60),
            viewer_silence: Duration::from_secs(60),
            token: None,
        }
    }
}

/// A running admin server. Stops when [`Admin::shutdown`] is called or it is dropped.
#[derive(Debug)]
pub struct Admin {
    address: SocketAddr,
    drain: watch::Sender<bool>,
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
        let (stop, stopped) = watch::channel(false);
        let drain = watch::Sender::new(false);
        let answer_timeout = config.answer_timeout;
        let sources =
            Sources { registry, health, views, answer_timeout, drain: drain.clone(), stopped: stopped.clone() };
        let access = Access::new(config.token.clone());
        let routes = routes(Arc::new(sources))
            .layer(from_fn_with_state(Places::new(&config), serve_in_place))
            .layer(from_fn_with_state(access, access::check));
        let task = tokio::spawn(accept(listener, routes, config, stopped));
        Ok(Self { address, drain, stop, task })
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a drain request. Requests are refused while this is not being awaited. Cancel safe.
    pub async fn drain_requested(&self) {
        // Can't fail: `self` holds the sender.
        let _ = self.drain.subscribe().wait_for(|asked| *asked).await;
    }

    /// Stops accepting and waits up to 2 s for open responses to finish.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        if let Err(error) = (&mut self.task).await {
            warn!(%error, "the admin server ended badly");
        }
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn routes(sources: Arc<Sources>) -> Router {
    crate::dashboard::routes()
        .route("/livez", get(|State(sources): State<Arc<Sources>>| async move { sources.health(Scope::Live) }))
        .route("/readyz", get(|State(sources): State<Arc<Sources>>| async move { sources.health(Scope::Ready) }))
        .route("/metrics", get(metrics))
        .route("/api/v1/node", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.node)))
        .route("/api/v1/peers", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.peers)))
        .route("/api/v1/services", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.services)))
        .route("/api/v1/calls", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.calls)))
        .route("/api/v1/pool", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.pool)))
        .route("/api/v1/clients", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.clients)))
        .route("/api/v1/live", get(live))
        .route("/api/v1/drain", post(drain))
        .route("/api/v1/topics", get(|State(sources): State<Arc<Sources>>| view(sources, |views| &views.topics)))
        .fallback(|| async { error(StatusCode::NOT_FOUND, "no such path", json!(PATHS)) })
        .with_state(sources)
}

impl Sources {
    fn health(&self, scope: Scope) -> Response {
        let report = self.health.report(scope);
        let status = if report.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        (status, Json(report)).into_response()
    }
}

async fn metrics(State(sources): State<Arc<Sources>>, headers: HeaderMap) -> Response {
    let accept: Vec<&str> = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let open = text::takes_open_metrics(&accept.join(","));
    aside(sources, move |sources| {
        let open_metrics = crate::encode(&sources.registry);
        let (kind, body) = match open {
            true => (text::OPEN_METRICS, open_metrics),
            false => (text::PROMETHEUS, text::from_open_metrics(&open_metrics)),
        };
        ([(header::CONTENT_TYPE, kind), (header::VARY, "accept")], body).into_response()
    })
    .await
}

/// Passes a drain request to the program that runs the node. Browser requests are refused: any site could send one.
async fn drain(State(sources): State<Arc<Sources>>, headers: HeaderMap) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return error(StatusCode::FORBIDDEN, "pages can't have a node drained", Value::Null);
    }
    match sources.drain.send(true) {
        Ok(()) => (StatusCode::ACCEPTED, Json(json!({ "draining": true }))).into_response(),
        Err(_) => {
            error(StatusCode::NOT_IMPLEMENTED, "the program that runs this node ends it by itself only", Value::Null)
        }
    }
}

/// Streams frames as server-sent events.
async fn live(
    State(sources): State<Arc<Sources>>,
    Extension(caller): Extension<Arc<Caller>>,
    request: HeaderMap,
) -> Response {
    let viewers = &sources.views.live;
    let Some(viewer) = viewers.join() else {
        let detail = json!({ "limit": "viewers", "max": viewers.max() });
        return error(StatusCode::SERVICE_UNAVAILABLE, "as many viewers as there may be", detail);
    };
    caller.watches();
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
        (header::VARY, "accept-encoding"),
    ];
    let accepted = request.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let encoding = Encoding::accepted(accepted.unwrap_or_default());
    let gzip = matches!(encoding, Encoding::Gzip(_)).then_some([(header::CONTENT_ENCODING, "gzip")]);
    let frames = viewer.stream(encoding, sources.stopped.clone(), move || caller.took());
    (headers, gzip, Body::from_stream(frames)).into_response()
}

async fn view(sources: Arc<Sources>, pick: fn(&Views) -> &View) -> Response {
    aside(sources, move |sources| Json(pick(&sources.views)()).into_response()).await
}

/// Builds a response on a blocking thread, so that a large snapshot does not delay messages.
async fn aside(sources: Arc<Sources>, answer: impl FnOnce(&Sources) -> Response + Send + 'static) -> Response {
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

pub(crate) fn error(status: StatusCode, error: &str, detail: Value) -> Response {
    (status, Json(json!({ "error": error, "detail": detail }))).into_response()
}
