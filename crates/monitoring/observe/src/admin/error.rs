use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde_json::Value;

use crate::api::Failure;

/// The JSON response for every error.
pub(crate) fn error(status: StatusCode, error: &str, detail: Value) -> Response {
    (status, Json(Failure { detail, error: error.to_owned() })).into_response()
}
