//! One connection to the admin server. It serves a single request.

use std::net::SocketAddr;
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
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::AdminConfig;
use crate::access::{Ends, HEALTH};
use crate::admin::error;
use crate::head::{self, Head};

/// How long a connection may take to finish its answer while the server shuts down.
const GRACE: Duration = Duration::from_secs(1);

/// A connection's state, shared by its task, its request handler and the accept loop.
#[derive(Debug)]
pub(crate) struct Caller {
    /// Its response slot. Health checks and viewers need none.
    place: Mutex<Option<OwnedSemaphorePermit>>,
    /// Its request is being handled.
    served: AtomicBool,
    since: Instant,
    /// When it last read a frame, in milliseconds after `since`; 0 if it is not a viewer.
    took: AtomicU64,
    leave: Notify,
}

impl Caller {
    pub(crate) fn new() -> Self {
        Self {
            place: Mutex::new(None),
            served: AtomicBool::new(false),
            since: Instant::now(),
            took: AtomicU64::new(0),
            leave: Notify::new(),
        }
    }

    /// How long it has been waiting; `None` once its request is being handled.
    pub(crate) fn unserved(&self) -> Option<Duration> {
        (!self.served.load(Ordering::Relaxed)).then(|| self.since.elapsed())
    }

    /// Asks the connection to close, to admit a new one.
    pub(crate) fn make_room(&self) {
        self.leave.notify_one();
    }

    /// Turns the connection into a viewer and releases its slot.
    pub(crate) fn watches(&self) {
        self.place.lock().take();
        self.took();
    }

    pub(crate) fn is_watching(&self) -> bool {
        self.took.load(Ordering::Relaxed) > 0
    }

    /// Records that the viewer read a frame.
    pub(crate) fn took(&self) {
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.took.store(now.max(1), Ordering::Relaxed);
    }

    fn is_served(&self, place: Option<OwnedSemaphorePermit>) {
        *self.place.lock() = place;
        self.served.store(true, Ordering::Relaxed);
    }

    /// When the connection expires: at its maximum age or, for a viewer, at its read timeout.
    fn look_at(&self, config: &AdminConfig) -> Instant {
        match self.took.load(Ordering::Relaxed) {
            0 => self.since + config.max_age,
            took => self.since + Duration::from_millis(took) + config.viewer_silence,
        }
    }
}

/// Limits concurrent responses. Health checks bypass the limit, so that they work under overload.
#[derive(Debug, Clone)]
pub(crate) struct Places {
    free: Arc<Semaphore>,
    patience: Duration,
}

impl Places {
    pub(crate) fn new(config: &AdminConfig) -> Self {
        Self { free: Arc::new(Semaphore::new(config.max_connections)), patience: config.answer_timeout }
    }
}

/// Middleware that waits for a response slot.
pub(crate) async fn serve_in_place(State(places): State<Places>, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<Arc<Caller>>().cloned();
    let is_health = HEALTH.contains(&request.uri().path());
    if let Some(caller) = caller {
        let place = tokio::select! {
            biased;
            place = Arc::clone(&places.free).acquire_owned(), if !is_health => place.ok(),
            () = async {}, if is_health => None,
            () = caller.leave.notified() => return busy(),
            () = sleep(places.patience) => return busy(),
        };
        caller.is_served(place);
    }
    next.run(request).await
}

fn busy() -> Response {
    let refused =
        error(StatusCode::SERVICE_UNAVAILABLE, "too many requests at once", json!({ "limit": "connections" }));
    ([(header::RETRY_AFTER, "1")], refused).into_response()
}

pub(crate) async fn serve(
    mut stream: TcpStream,
    from: SocketAddr,
    caller: Arc<Caller>,
    routes: Router,
    config: AdminConfig,
    mut stopped: watch::Receiver<bool>,
) {
    let ends = stream.local_addr().ok().map(|to| Ends::new(from, to));
    let head = tokio::select! {
        head = timeout(config.head_timeout, head::read(&mut stream)) => head,
        () = caller.leave.notified() => return,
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
    let (reading, writing) = stream.into_split();
    let stream = tokio::io::join(std::io::Cursor::new(head).chain(reading), writing);
    let connection = http1::Builder::new()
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
        debug!(%error, "an admin connection ended badly");
    }
}

/// Returns when the connection expires.
async fn ended(caller: &Caller, config: &AdminConfig) {
    loop {
        let left = caller.look_at(config).saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        // Wake early: becoming a viewer may move the deadline forward.
        sleep(left.min(config.viewer_silence)).await;
    }
}
