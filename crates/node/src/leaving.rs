//! The admin routes behind `sinew check --may-stop` and `sinew drain --retire`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use sinew_observe::api::MayStop;
use sinew_observe::{Route, RouteError};
use sinew_replica::{Log, LogError, Retirement};
use tokio::runtime::Handle;

use crate::handles::Handles;

pub(crate) fn routes(handles: &Arc<Handles>) -> [Route; 2] {
    [may_stop(handles.log.clone()), retire(Arc::clone(handles))]
}

/// Call it when the node begins to stop. Until then a retiring node admits clients, so every revocation must reach it.
pub(crate) fn announce_retirement(handles: &Handles) {
    if let Some(others) = handles.realm.others.as_ref().filter(|_| handles.is_retiring.load(Ordering::Relaxed)) {
        others.mesh.retire();
    }
}

fn may_stop(log: Log) -> Route {
    Route::with_query("/api/v1/may-stop", move |_| {
        let reason = Handle::current().block_on(log.may_stop()).err().map(|error| error.to_string());
        Ok(json!(MayStop { may_stop: Some(reason.is_none()), reason }))
    })
}

fn retire(handles: Arc<Handles>) -> Route {
    let route =
        Route::with_query("/api/v1/drain/retire", move |_| match Handle::current().block_on(handles.log.retire()) {
            Ok(step) => {
                handles.is_retiring.store(step == Retirement::Done, Ordering::Relaxed);
                Ok(json!(step))
            }
            Err(LogError::Refused(cause)) => Err(RouteError::BadRequest(cause)),
            Err(error) => Err(RouteError::Unavailable(error.to_string())),
        });
    route.action()
}
