//! Lists and removes schedules.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use sinew_replica::serve::StoreClient;

use crate::http::asked::Asked;
use crate::http::error::{HttpError, done, ok};

pub(super) async fn list(store: &StoreClient, Asked { name, parameters, .. }: Asked) -> Result<Response, HttpError> {
    let after = parameters.get("after", str::parse::<u64>)?.unwrap_or(0);
    let page = store.schedules(name, after, parameters.limit()? as u32).await?;

    let schedules: Value = page.schedules.iter().map(crate::json::schedule).collect();
    Ok(ok(&json!({ "schedules": schedules, "next": page.next })))
}

pub(super) async fn remove(store: &StoreClient, Asked { name, second, .. }: Asked) -> Result<Response, HttpError> {
    let missing = HttpError(StatusCode::NOT_FOUND, format!("{name} has no schedule named {second}"));
    if store.unschedule(name, second).await? { Ok(done()) } else { Err(missing) }
}
