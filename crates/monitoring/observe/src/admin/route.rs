//! Routes that a node's components add to the admin API.

use std::fmt;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Json, Response};
use serde_json::Value;

use super::error::error;
use crate::metrics::{Readings, Registry, encode, text};

type Handler = dyn Fn(&Query, &HeaderMap) -> Result<Response, RouteError> + Send + Sync;

/// A route that returns JSON or metrics. The admin token protects it, and its handler runs on a blocking thread.
#[derive(Clone)]
pub struct Route {
    pub(super) path: &'static str,
    handler: Arc<Handler>,
    pub(super) is_open: bool,
    pub(super) is_action: bool,
}

/// The query string of a request.
#[derive(Debug)]
pub struct Query(String);

/// Why a [`Route`] has no result. The text is sent as the field `error`.
#[derive(Debug)]
#[non_exhaustive]
pub enum RouteError {
    /// Status 400.
    BadRequest(String),
    /// Status 503.
    Unavailable(String),
}

impl Route {
    /// A route that reads parameters and may fail. Sinew's own paths start with `/api/v1/`.
    pub fn with_query(
        path: &'static str,
        handler: impl Fn(&Query) -> Result<Value, RouteError> + Send + Sync + 'static,
    ) -> Self {
        Self::new(path, Arc::new(move |query, _| Ok(Json(handler(query)?).into_response())))
    }

    /// A further page of metrics, below `/metrics/`. For each request, `fill` adds the metrics to an empty page.
    pub fn metrics(path: &'static str, fill: impl Fn(&Readings) + Send + Sync + 'static) -> Self {
        Self::new(
            path,
            Arc::new(move |_, headers| {
                let mut registry = Registry::default();
                fill(&Readings::new(&mut registry));
                Ok(metrics_page(&registry, headers))
            }),
        )
    }

    fn new(path: &'static str, handler: Arc<Handler>) -> Self {
        Self { path, handler, is_open: false, is_action: false }
    }

    /// An action takes `POST` instead of `GET`. Its path must be below `/api/v1/drain/`, which is protected like a drain.
    #[must_use]
    pub fn action(self) -> Self {
        Self { is_action: true, ..self }
    }

    /// An open route needs no token.
    #[must_use]
    pub fn open(self, is_open: bool) -> Self {
        Self { is_open, ..self }
    }

    pub(super) fn respond(&self, query: Option<String>, headers: &HeaderMap) -> Response {
        match (self.handler)(&Query(query.unwrap_or_default()), headers) {
            Ok(response) => response,
            Err(RouteError::BadRequest(text)) => error(StatusCode::BAD_REQUEST, &text, Value::Null),
            Err(RouteError::Unavailable(text)) => error(StatusCode::SERVICE_UNAVAILABLE, &text, Value::Null),
        }
    }
}

/// The metrics of a registry, in the format that the request prefers.
pub(super) fn metrics_page(registry: &Registry, headers: &HeaderMap) -> Response {
    let accept: Vec<&str> = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let open_metrics = encode(registry);
    let (kind, body) = match text::takes_open_metrics(&accept.join(",")) {
        true => (text::OPEN_METRICS, open_metrics),
        false => (text::PROMETHEUS, text::from_open_metrics(&open_metrics)),
    };
    ([(header::CONTENT_TYPE, kind), (header::VARY, "accept")], body).into_response()
}

impl Query {
    /// Fails if there is a parameter that is not one of `names`.
    pub fn allow_only(&self, names: &[&str]) -> Result<(), RouteError> {
        match form_urlencoded::parse(self.0.as_bytes()).find(|(key, _)| !names.contains(&&**key)) {
            Some((key, _)) => Err(RouteError::BadRequest(format!("unknown parameter {key}: use {}", names.join(", ")))),
            None => Ok(()),
        }
    }

    /// The decoded value of the first parameter with this name.
    pub fn get(&self, name: &str) -> Option<String> {
        form_urlencoded::parse(self.0.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route").field("path", &self.path).finish_non_exhaustive()
    }
}
