//! `GET /api/v1/find?q=WORDS`: searches the realm's services.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};
use sinew_access::Permit;
use sinew_observe::{Query, Route, RouteError};
use sinew_wire::find::{FoundRow, MAX_FOUND, check_question};
use tokio::runtime::Handle;

use crate::handles::Handles;

pub(crate) fn route(handles: &Arc<Handles>) -> Route {
    let handles = Arc::clone(handles);
    Route::with_query("/api/v1/find", move |query| Handle::current().block_on(find(&handles, query)))
}

async fn find(handles: &Handles, query: &Query) -> Result<Value, RouteError> {
    let bad = |text: &str| RouteError::BadRequest(text.to_owned());
    let question = query.get("q").ok_or_else(|| bad("the parameter q is missing: /api/v1/find?q=print+a+label"))?;
    check_question(&question).map_err(|error| bad(&error.to_string()))?;
    query.allow_only(&["q", "limit", "wait_ms"])?;
    let limit = query.get("limit").map_or(Some(MAX_FOUND), |text| text.parse().ok());
    let limit = limit.filter(|n| (1..=MAX_FOUND).contains(n)).ok_or_else(|| bad("limit must be from 1 to 20"))?;
    let wait_ms = query.get("wait_ms").map_or(Ok(0), |text| text.parse());
    let wait = Duration::from_millis(wait_ms.map_err(|_| bad("wait_ms must be a whole number of milliseconds"))?);
    // The admin API shows all services, as /api/v1/services does.
    let found = handles.realm.discovery.search(&Permit::unrestricted(), &question, wait).await;
    let found = found.map_err(|refusal| RouteError::Unavailable(refusal.to_string()))?;
    Ok(json!({ "services": found.rows.iter().take(limit).map(row).collect::<Value>(), "missing": found.missing }))
}

fn row(row: &FoundRow) -> Value {
    json!({
        "name": row.name,
        "about": sinew_search::about(&row.metadata),
        "fit": row.fit(),
        "instances": row.instances,
        "metadata": row.metadata.iter().map(|(key, value)| (key.clone(), json!(value))).collect::<Map<_, _>>(),
    })
}
