//! Says that a response may be out of date, because no leader has confirmed it or its stream is a copy that lags.

use std::time::Duration;

use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;
use sinew_replica::serve::StoreClient;
use sinew_wire::stream::StreamInfo;

use crate::http::error::{HttpError, marked, ok};
use crate::http::parameters::Parameters;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The stream for a read that ends. That needs a leader, unless the request accepts stale data.
pub(super) async fn confirmed(
    store: &StoreClient,
    info: StreamInfo,
    parameters: &Parameters,
) -> Result<StreamInfo, HttpError> {
    if parameters.switch("stale")? || !info.is_stale {
        return Ok(info);
    }
    Ok(store.find_current(&info.config.name).await?)
}

pub(super) fn listing(mut body: Value, is_stale: bool) -> Response {
    if is_stale {
        body["stale"] = true.into();
    }
    marked(ok(&body), is_stale)
}

/// Resolves to the new value when `is_stale` no longer holds. A fetch cannot tell a quiet stream from a replica that is
/// cut off.
pub(super) fn next_change(store: StoreClient, stream: String, is_stale: bool) -> BoxFuture<'static, bool> {
    async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            // The reader's fetch reports errors.
            let Ok(info) = store.find(&stream).boxed().await else { continue };
            if store.is_stale(&info).await != is_stale {
                return !is_stale;
            }
        }
    }
    .boxed()
}
