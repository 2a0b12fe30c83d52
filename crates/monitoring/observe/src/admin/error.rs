use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use serde_json::{Value, json};

/// The JSON response for every error.
pub(crate) fn error(status: StatusCode, error: &str, detail: Value) -> Response {
    (status, Json(json!({ "error": error, "detail": detail }))).into_response()
}
