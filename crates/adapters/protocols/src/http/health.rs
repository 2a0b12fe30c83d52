//! `/healthz`, for balancers that can check only the port that they forward to.

use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use sinew_observe::{Health, Scope};

use super::error::{HttpError, json_response, ok};

pub(super) const PATH: &str = "/healthz";

/// A balancer has no login, and sends any `Host` or none. So anyone may ask, and the answer gives no reasons.
pub(super) fn respond(health: &Health, method: &Method) -> Response {
    // HAProxy checks with OPTIONS by default.
    if !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) {
        let error = HttpError(StatusCode::METHOD_NOT_ALLOWED, "this path needs GET".to_owned());
        return ([(header::ALLOW, "GET")], error).into_response();
    }

    if health.report(Scope::Ready).ok {
        ok(&json!({ "status": "ok" }))
    } else {
        json_response(StatusCode::SERVICE_UNAVAILABLE, &json!({ "status": "unavailable" }))
    }
}
