use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use opentelemetry_http::hyper::HyperClient;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use tracing::warn;

/// An HTTP client that counts the spans a collector rejects in otherwise successful responses.
///
/// Source: OTLP 1.9, "Partial Success".
#[derive(Debug)]
pub(super) struct Collector {
    http: HyperClient,
    refused: Refused,
}

/// Spans rejected in successful responses since the count was last taken.
#[derive(Debug, Clone, Default)]
pub(super) struct Refused(Arc<AtomicU64>);

impl Refused {
    pub(super) fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}

impl Collector {
    pub(super) fn new(timeout: Duration, refused: Refused) -> Self {
        Self { http: HyperClient::with_default_connector(timeout, None), refused }
    }
}

impl HttpClient for Collector {
    fn send_bytes<'a, 'b>(
        &'a self,
        request: Request<Bytes>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let response = self.http.send_bytes(request).await?;
            if response.status().is_success()
                && let Some((spans, problem)) = refused(response.body())
            {
                warn!(spans, problem, "the collector of traces refused some spans; they are lost");
                self.refused.0.fetch_add(spans, Ordering::Relaxed);
            }
            Ok(response)
        })
    }
}

/// The number of rejected spans and the reason. An empty response means that all were accepted.
fn refused(answer: &[u8]) -> Option<(u64, String)> {
    let partial = ExportTraceServiceResponse::decode(answer).ok()?.partial_success?;
    let spans = u64::try_from(partial.rejected_spans).ok().filter(|spans| *spans > 0)?;
    Some((spans, partial.error_message))
}
