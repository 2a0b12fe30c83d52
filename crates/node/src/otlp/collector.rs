use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::header::{HOST, HeaderValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response, ResponseBodyTooLarge};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use parking_lot::Mutex;
use prost::Message;
use sinew_link::{HttpConnection, connect_to_web};
use tracing::warn;

/// The largest body of a response.
const MAX_RESPONSE: usize = 4 << 20;

/// A firewall may have forgotten a connection that was idle for longer.
const MAX_IDLE: Duration = Duration::from_secs(90);

/// An HTTP client that counts the spans a collector rejects in otherwise successful responses. It has no timeout.
///
/// Source: OTLP 1.9, "Partial Success".
#[derive(Debug)]
pub(super) struct Collector {
    /// The last request's connection, and since when it is idle. A busy node would run out of ports without it.
    idle: Mutex<Option<(HttpConnection, Instant)>>,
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
    pub(super) fn new(refused: Refused) -> Self {
        Self { idle: Mutex::new(None), refused }
    }

    async fn connection(&self, host: &str, port: u16) -> Result<HttpConnection, HttpError> {
        let idle = self.idle.lock().take();
        if let Some((mut connection, since)) = idle
            && since.elapsed() < MAX_IDLE
            && connection.is_reusable().await
        {
            return Ok(connection);
        }

        let stream = connect_to_web(host.trim_matches(['[', ']']), port, false).await?;
        Ok(HttpConnection::over(stream).await?)
    }

    async fn exchange(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let host = url.host().filter(|_| url.scheme_str() == Some("http")).ok_or("the URL is not http://HOST:PORT")?;
        let port = url.port_u16().unwrap_or(80);

        // Only a proxy is sent the whole URL.
        let authority = if port == 80 { host.to_owned() } else { format!("{host}:{port}") };
        let authority = HeaderValue::try_from(authority)?;
        request.headers_mut().entry(HOST).or_insert(authority);
        *request.uri_mut() = url.path_and_query().cloned().map(Into::into).unwrap_or_default();

        let mut connection = self.connection(host, port).await?;
        let (head, body) = connection.send(request).await?.into_parts();
        let body = match Limited::new(body, MAX_RESPONSE).collect().await {
            // The exporter does not try again after this error.
            Err(error) if error.is::<LengthLimitError>() => return Err(ResponseBodyTooLarge::new().into()),
            body => body?.to_bytes(),
        };

        *self.idle.lock() = Some((connection, Instant::now()));
        Ok(Response::from_parts(head, body))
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
            let response = self.exchange(request).await?;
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
