//! Calls that a handler makes, through a real node in the same process.

use std::time::Duration;

use sinew_client::{AppError, CallBuilder, CallError, Request, Response};

use crate::calls::{connect, node};

const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
const OWN_TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-00";

/// The seconds that a call has left, and its headers.
type Seen = (u64, Vec<String>);

async fn report(request: Request) -> Result<Response, AppError> {
    let headers = request.headers().iter().map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(value)));
    let mut headers: Vec<_> = headers.collect();
    headers.sort();
    Response::json(&(request.time_left().as_secs(), headers))
}

async fn seen(call: CallBuilder) -> Seen {
    call.send_typed(&0).await.expect("has a result")
}

fn parent(deadline: Duration) -> Request {
    let headers = [("traceparent", TRACE), ("tracestate", "a=b"), ("secret", "s")];
    let request = Request::new("").with_deadline(deadline);
    headers.into_iter().try_fold(request, |request, (key, value)| request.with_header(key, value)).expect("fits")
}

#[tokio::test]
async fn a_call_gets_the_deadline_and_trace_of_its_parent_only_if_it_asks() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let _serving = client.serve("a").handler(report).await.expect("is served");
    let request = parent(Duration::from_secs(200));
    let call = || client.calling("a");

    let (seconds, headers) = seen(call()).await;
    assert!(seconds <= 60 && headers.is_empty());

    let (seconds, headers) = seen(call().parent(&request)).await;
    assert!((100..200).contains(&seconds));
    assert_eq!(headers, [format!("traceparent={TRACE}"), "tracestate=a=b".to_owned()]);

    assert!(seen(call().parent(&request).deadline(Duration::from_secs(290))).await.0 < 200);
    assert!(seen(call().deadline(Duration::from_secs(50)).parent(&request)).await.0 <= 50);

    for own in [call().traceparent(OWN_TRACE).parent(&request), call().parent(&request).traceparent(OWN_TRACE)] {
        assert_eq!(seen(own).await.1, [format!("traceparent={OWN_TRACE}"), "tracestate=a=b".to_owned()]);
    }

    let late = call().parent(&parent(Duration::ZERO)).send("").await.expect_err("is not sent");
    assert_eq!(late, CallError::TimedOut { maybe_executed: false });
}
