//! One connection to the admin server. It serves a single request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::access::HEALTH;
use super::config::AdminConfig;
use super::error::error;
use super::head::{self, Head};
use super::listener::Accepted;

/// How long a connection may take to finish its answer while the server shuts down.
const GRACE: Duration = Duration::from_secs(1);

/// A connection's state, shared by its task, its request handler and the accept loop.
#[derive(Debug)]
pub(crate) struct Caller {
    /// Its response slot. Health checks and viewers need none.
    slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// Its request is being handled.
    served: AtomicBool,
    /// It waits for the end of a drain, which has a time limit of its own.
    is_ageless: AtomicBool,
    since: Instant,
    /// When it last read a frame, in milliseconds after `since`; 0 if it is not a viewer.
    last_read: AtomicU64,
    evicted: Notify,
}

impl Caller {
    pub(crate) fn new() -> Self {
        Self {
            slot: Mutex::new(None),
            served: AtomicBool::new(false),
            is_ageless: AtomicBool::new(false),
            since: Instant::now(),
            last_read: AtomicU64::new(0),
            evicted: Notify::new(),
        }
    }

    /// How long it has been waiting; `None` once its request is being handled.
    pub(crate) fn waiting_for(&self) -> Option<Duration> {
        (!self.served.load(Ordering::Relaxed)).then(|| self.since.elapsed())
    }

    /// Asks the connection to close, to admit a new one.
    pub(crate) fn evict(&self) {
        self.evicted.notify_one();
    }

    /// Turns the connection into a viewer and releases its slot.
    pub(crate) fn become_viewer(&self) {
        self.slot.lock().take();
        self.record_read();
    }

    /// Keeps the connection, with its slot, until the server stops or the client leaves.
    pub(crate) fn outlive_max_age(&self) {
        self.is_ageless.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_viewer(&self) -> bool {
        self.last_read.load(Ordering::Relaxed) > 0
    }

    /// Records that the viewer read a frame.
    pub(crate) fn record_read(&self) {
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_read.store(now.max(1), Ordering::Relaxed);
    }

    fn begin_serving(&self, slot: Option<OwnedSemaphorePermit>) {
        *self.slot.lock() = slot;
        self.served.store(true, Ordering::Relaxed);
    }

    /// When the connection expires: at its maximum age or, for a viewer, at its read timeout.
    fn deadline(&self, config: &AdminConfig) -> Instant {
        match self.last_read.load(Ordering::Relaxed) {
            0 if self.is_ageless.load(Ordering::Relaxed) => Instant::now() + config.max_age,
            0 => self.since + config.max_age,
            last_read => self.since + Duration::from_millis(last_read) + config.viewer_silence,
        }
    }
}

/// Limits concurrent responses. Health checks bypass the limit, so that they work under overload.
#[derive(Debug, Clone)]
pub(crate) struct Slots {
    free: Arc<Semaphore>,
    timeout: Duration,
}

impl Slots {
    pub(crate) fn new(config: &AdminConfig) -> Self {
        Self { free: Arc::new(Semaphore::new(config.max_connections)), timeout: config.answer_timeout }
    }
}

/// Middleware that waits for a response slot.
pub(crate) async fn limit_concurrency(State(slots): State<Slots>, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<Arc<Caller>>().cloned();
    let is_health = HEALTH.contains(&request.uri().path());
    if let Some(caller) = caller {
        let slot = tokio::select! {
            biased;
            slot = Arc::clone(&slots.free).acquire_owned(), if !is_health => slot.ok(),
            () = async {}, if is_health => None,
            () = caller.evicted.notified() => return busy(),
            () = sleep(slots.timeout) => return busy(),
        };
        caller.begin_serving(slot);
    }
    next.run(request).await
}

fn busy() -> Response {
    let refused =
        error(StatusCode::SERVICE_UNAVAILABLE, "too many requests at once", json!({ "limit": "connections" }));
    ([(header::RETRY_AFTER, "1")], refused).into_response()
}

pub(crate) async fn serve(
    (mut stream, ends): Accepted,
    caller: Arc<Caller>,
    routes: Router,
    config: AdminConfig,
    mut stopped: watch::Receiver<bool>,
) {
    let head = tokio::select! {
        head = timeout(config.head_timeout, head::read(&mut stream)) => head,
        () = caller.evicted.notified() => return,
        _ = stopped.wait_for(|stop| *stop) => return,
    };
    let head = match head {
        Ok(Ok(Head::Whole(head))) => head,
        Ok(Ok(Head::Refused(refusal))) => return head::refuse(stream, &refusal).await,
        Ok(Err(_)) | Err(_) => return,
    };
    let (routes, asking) = (TowerToHyperService::new(routes), Arc::clone(&caller));
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        if let Some(ends) = ends {
            request.extensions_mut().insert(ends);
        }
        request.extensions_mut().insert(Arc::clone(&asking));
        routes.call(request)
    });
    let (reading, writing) = tokio::io::split(stream);
    let stream = tokio::io::join(std::io::Cursor::new(head).chain(reading), writing);
    let connection = http1::Builder::new()
        // A vectored write to a client that is gone would raise SIGPIPE in a program that embeds the node.
        .writev(false)
        .timer(TokioTimer::new())
        .header_read_timeout(config.head_timeout)
        // An idle keep-alive connection would hold a slot that others need.
        .keep_alive(false)
        .max_buf_size(head::MAX_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = async { tokio::select! { _ = stopped.wait_for(|stop| *stop) => {}, () = ended(&caller, &config) => {} } } => {
            connection.as_mut().graceful_shutdown();
            timeout(GRACE, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        debug!(%error, "an admin connection failed");
    }
}

/// Returns when the connection expires.
async fn ended(caller: &Caller, config: &AdminConfig) {
    loop {
        let left = caller.deadline(config).saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        // Wake early: becoming a viewer may make the deadline earlier.
        sleep(left.min(config.viewer_silence)).await;
    }
}
