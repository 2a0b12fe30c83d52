//! The admin routes behind `sinew check --may-stop` and `sinew drain --retire`.

use serde_json::json;
use sinew_observe::{Route, RouteError};
use sinew_peers::Mesh;
use sinew_replica::{Log, LogError, Retirement};
use tokio::runtime::Handle;

pub(crate) fn routes(log: &Log, mesh: Option<Mesh>) -> [Route; 2] {
    [may_stop(log.clone()), retire(log.clone(), mesh)]
}

fn may_stop(log: Log) -> Route {
    Route::with_query("/api/v1/may-stop", move |_| {
        let reason = Handle::current().block_on(log.may_stop()).err().map(|error| error.to_string());
        Ok(json!({ "may_stop": reason.is_none(), "reason": reason }))
    })
}

fn retire(log: Log, mesh: Option<Mesh>) -> Route {
    let route = Route::with_query("/api/v1/drain/retire", move |_| match Handle::current().block_on(log.retire()) {
        Ok(step) => {
            if let Some(mesh) = mesh.as_ref().filter(|_| step == Retirement::Done) {
                mesh.retire();
            }
            Ok(json!(step))
        }
        Err(LogError::Refused(cause)) => Err(RouteError::BadRequest(cause)),
        Err(error) => Err(RouteError::Unavailable(error.to_string())),
    });
    route.action()
}
