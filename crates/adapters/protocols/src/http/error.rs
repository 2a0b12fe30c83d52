//! Error responses: `{"error": "..."}` with a status code.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use sinew_replica::serve::AppendError;
use sinew_wire::stream::Rejection;
use sinew_wire::{Limit, Refusal};

#[derive(Debug)]
pub(super) struct HttpError(pub(super) StatusCode, pub(super) String);

impl HttpError {
    pub(super) fn bad_request(text: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, text.into())
    }

    pub(super) fn draining() -> Self {
        Refusal::Draining.into()
    }
}

impl From<Rejection> for HttpError {
    fn from(rejection: Rejection) -> Self {
        let status = match &rejection {
            _ if rejection.quota().is_some() => StatusCode::TOO_MANY_REQUESTS,
            Rejection::NoLog
            | Rejection::NoStreamFor(_)
            | Rejection::NoSuchStream(_)
            | Rejection::NoSuchConsumer(_) => StatusCode::NOT_FOUND,
            Rejection::Conflict(_) | Rejection::Lost | Rejection::Duplicate(_) => StatusCode::CONFLICT,
            Rejection::Invalid(_) => StatusCode::BAD_REQUEST,
            Rejection::WrongRevision { .. } => StatusCode::PRECONDITION_FAILED,
            Rejection::Full(_) | Rejection::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
            Rejection::Limit { .. } => StatusCode::TOO_MANY_REQUESTS,
            Rejection::Denied(_) => StatusCode::FORBIDDEN,
            Rejection::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, rejection.to_string())
    }
}

impl From<AppendError> for HttpError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Refused(rejection) => rejection.into(),
            AppendError::Replaced => Self(StatusCode::PRECONDITION_FAILED, error.to_string()),
            AppendError::Unknown => Self(StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        }
    }
}

impl From<Refusal> for HttpError {
    fn from(refusal: Refusal) -> Self {
        let status = match &refusal {
            _ if refusal.quota().is_some() => StatusCode::TOO_MANY_REQUESTS,
            Refusal::Denied(_) | Refusal::Reserved => StatusCode::FORBIDDEN,
            Refusal::Limit { limit: Limit::MessageBytes, .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Refusal::Limit { limit: Limit::HeaderBytes, .. } => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Refusal::Limit { limit: Limit::Clients, .. } | Refusal::Draining | Refusal::Unavailable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Refusal::Limit { .. } => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::BAD_REQUEST,
        };
        Self(status, refusal.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let mut response = json_response(self.0, &json!({ "error": self.1 }));
        let (name, value) = match self.0 {
            StatusCode::UNAUTHORIZED => (header::WWW_AUTHENTICATE, "Basic realm=\"sinew\", charset=\"UTF-8\""),
            StatusCode::SERVICE_UNAVAILABLE => (header::RETRY_AFTER, "1"),
            _ => return response,
        };
        response.headers_mut().insert(name, HeaderValue::from_static(value));
        response
    }
}

/// Ends with a line break, for the terminal.
pub(super) fn json_response(status: StatusCode, value: &Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], format!("{value}\n")).into_response()
}

pub(super) fn ok(value: &Value) -> Response {
    json_response(StatusCode::OK, value)
}

pub(super) fn done() -> Response {
    StatusCode::NO_CONTENT.into_response()
}

/// Gives a response that may be out of date or incomplete the header `Sinew-Stale`.
pub(super) fn marked(mut response: Response, is_stale: bool) -> Response {
    if is_stale {
        response.headers_mut().insert("sinew-stale", HeaderValue::from_static("true"));
    }
    response
}
