//! HTTP/1.1: the API, the files of the console, and the upgrade to WebSocket. `routes` lists the paths, and
//! `docs/guides/web.md` describes them.

mod admin;
mod api;
mod asked;
mod call;
mod client;
mod console;
mod error;
mod events;
mod exchange;
mod executed;
mod health;
mod hoist;
mod input;
mod keep_alive;
mod linger;
mod login;
mod message;
mod openapi;
pub(crate) mod origin;
mod parameters;
pub(crate) mod procedures;
mod proxied;
mod realm_tickets;
mod routes;
mod services;
pub(crate) mod store;
mod subscribe;
mod tickets;
mod topics;
mod upgrade;

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use sinew_link::{CLIENT_SUBPROTOCOL, Protocol};
use sinew_observe::{Readings, console_file};
use socket2::{SockRef, TcpKeepalive};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{debug, info};

use self::api::Api;
use self::client::HttpClient;
pub use self::console::Console;
use self::error::{HttpError, ok};
use self::keep_alive::KeepAlive;
use self::linger::{Lent, lend};
use self::origin::{Origins, cors_headers};
use self::upgrade::is_upgrade;
use crate::connection::{Connection, Remote};
use crate::context::Context;
use crate::listener::Accepted;

/// The most bytes of a request's line and headers, and of a response that waits to be written.
const MAX_BUFFER: usize = 64 << 10;

/// Serves the NATS or MQTT client of a WebSocket.
type Upgraded = Box<dyn Fn(Protocol, Box<Connection>) + Send + Sync>;

pub(crate) struct HttpServer {
    context: Arc<Context>,
    origins: Origins,
    api: Api,
    upgraded: Upgraded,
    pub(crate) keep_alive: KeepAlive,
}

impl HttpServer {
    pub(crate) fn new(context: &Arc<Context>, origins: &[String], upgraded: Upgraded) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            origins: Origins::new(origins),
            api: Api::new(context),
            upgraded,
            keep_alive: KeepAlive::new(&context.draining),
        })
    }

    pub(crate) fn export(&self, readings: &Readings) {
        self.api.export(readings);
    }

    pub(crate) async fn serve(
        self: Arc<Self>,
        accepted: Accepted,
        console: Arc<Console>,
        expected: Option<TaskTrackerToken>,
    ) {
        let (context, remote) = (&self.context, accepted.remote);
        // A subscriber sends nothing, so only TCP can find out that its host is gone.
        let probes = TcpKeepalive::new().with_time(context.limits.idle_timeout);
        let _optional = SockRef::from(&accepted.stream).set_tcp_keepalive(&probes);
        let Ok(Ok(1)) = context.handshake_step(remote.address, accepted.stream.peek(&mut [0])).await else { return };
        let Some((stream, pending, certified)) = accepted.into_stream(context).await else { return };
        let client = Arc::new(HttpClient::new(Arc::clone(context), console, remote, certified, pending));
        *client.expected.lock() = expected;

        let (stream, linger) = lend(stream);
        let serving = self.serve_requests(stream, Arc::clone(&client));
        if let Some(Err(error)) = context.abort.run_until_cancelled(serving).await {
            debug!(protocol = "http", remote = %remote.address, %error, "connection failed");
        }

        client.expected.lock().take();

        // Only a connection that counts against a limit may linger, so that their number has a bound.
        if client.may_stay() {
            context.draining.run_until_cancelled(linger.discard_input()).await;
        }
    }

    /// Not an `async fn`, in which the compiler cannot prove that hyper's connection is `Send`.
    fn serve_requests(
        self: &Arc<Self>,
        stream: Lent,
        client: Arc<HttpClient>,
    ) -> BoxFuture<'static, hyper::Result<()>> {
        let (server, watched, input) = (Arc::clone(self), Arc::clone(&client), Arc::clone(&stream.input));
        let service = service_fn(move |request: Request<Incoming>| {
            let request = input.begin(request);
            let (server, client, input) = (Arc::clone(&server), Arc::clone(&client), Arc::clone(&input));
            async move {
                let response = server.respond(&client, request).await;
                input.answered();
                Ok::<_, Infallible>(response)
            }
            .boxed()
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(self.context.limits.idle_timeout).max_buf_size(MAX_BUFFER);
        let mut connection = Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        let mut draining = Box::pin(self.context.draining.clone().cancelled_owned().fuse());
        Box::pin(poll_fn(move |cx| {
            if draining.poll_unpin(cx).is_ready() {
                connection.as_mut().graceful_shutdown();
            }
            let result = connection.poll_unpin(cx);
            // Polled last, because a request that has just ended leaves its session idle.
            if result.is_pending() && watched.poll_dismissed(cx).is_ready() {
                connection.as_mut().graceful_shutdown();
                return connection.poll_unpin(cx);
            }
            result
        }))
    }

    async fn respond(self: Arc<Self>, client: &HttpClient, request: Request) -> Response {
        *client.expected.lock() = Some(self.keep_alive.expect_request());
        let mut response = match upgrade::plane(request.headers()) {
            Some(plane) => upgrade::to_sinew(client, request, plane),
            None if request.uri().path() == health::PATH => health::respond(&client.console.health, request.method()),
            None => Arc::clone(&self).respond_to_web(client, request).await,
        };

        // An event stream ends only with the node's other subscribers.
        if response.body().size_hint().upper().is_none() {
            client.expected.lock().take();
        }

        let is_last = !client.may_stay() || self.keep_alive.closing.is_cancelled();
        let must_close = is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS;
        let mut set =
            |name, value| _ = response.headers_mut().entry(name).or_insert_with(|| HeaderValue::from_static(value));
        // A publisher chooses the payload and its media type, so a browser must never run it. Only the console's files
        // come with a policy of their own.
        set(header::X_CONTENT_TYPE_OPTIONS, "nosniff");
        set(header::CONTENT_SECURITY_POLICY, "sandbox");
        set(header::CACHE_CONTROL, "no-store");
        if must_close {
            set(header::CONNECTION, "close");
        }
        response
    }

    /// Answers a request that may come from a browser.
    async fn respond_to_web(self: Arc<Self>, client: &HttpClient, request: Request) -> Response {
        let file = file(&request);
        let is_proxied = client.proxied(request.headers()).is_some();
        let checked = if is_proxied && !client.console.entrance.is_public() {
            Err(proxied::unprotected(self.context.gateway.trust_loopback()))
        } else {
            self.origins.check(request.headers(), file.is_some())
        };

        match (checked, file) {
            (Ok(()), Some(file)) => (cors_headers(request.headers()), file).into_response(),
            (Ok(()), None) => (cors_headers(request.headers()), self.route(client, request).await).into_response(),
            (Err(reason), _) => {
                // A browser hides this response from the page, so the log is where a developer finds the cause.
                info!(protocol = "http", remote = %client.remote.address, reason, "request refused");
                self.context.metrics.handshakes_failed.inc();
                HttpError(StatusCode::FORBIDDEN, reason).into_response()
            }
        }
    }

    async fn route(self: Arc<Self>, client: &HttpClient, request: Request) -> Result<Response, HttpError> {
        if is_upgrade(&request) {
            return self.upgrade(client, request);
        }
        if request.method() == Method::OPTIONS {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
        self.api.respond(client, request).await
    }

    /// Sinew and MQTT clients name their subprotocol, and NATS clients name none.
    fn upgrade(self: Arc<Self>, client: &HttpClient, request: Request) -> Result<Response, HttpError> {
        let remote = Remote { websocket: true, ..client.remote_of(request.headers()) };
        let pending = client.pending.lock().take();
        if upgrade::offers(request.headers(), CLIENT_SUBPROTOCOL) {
            return upgrade::to_sinew_client(client, request, remote, pending);
        }

        let mqtt = ["mqtt", "mqttv3.1"].into_iter().find(|name| upgrade::offers(request.headers(), name));
        let protocol = if mqtt.is_some() { Protocol::Mqtt } else { Protocol::Nats };
        let certified = client.certified.clone();

        let serve = move |stream| {
            (self.upgraded)(
                protocol,
                Connection::new(stream, remote, certified, pending, self.context.metrics.clone()),
            );
        };
        upgrade::accept(request, mqtt, Box::new(serve))
    }
}

/// What is the same on every node, and needs no login.
fn file(request: &Request) -> Option<Response> {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    match request.uri().path() {
        _ if !matches!(*request.method(), Method::GET | Method::HEAD) || is_upgrade(request) => None,
        // For curl, the list of paths is more useful than the page.
        "/" if !accept.is_some_and(|accept| accept.contains("text/html")) => None,
        "/openapi.json" => Some(ok(&openapi::DESCRIPTION)),
        path => console_file(path, request.headers()),
    }
}

impl std::fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpServer").field("origins", &self.origins).finish_non_exhaustive()
    }
}
