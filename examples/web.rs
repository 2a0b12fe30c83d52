//! A web server with an embedded node: `cargo run -p sinew-examples --example web [ADDRESS]`.
//!
//! Subscribe with `curl -N 'localhost:8080/events/news.*'`.
//! Publish with `curl -d rain localhost:8080/publish/news.local`.

use std::convert::Infallible;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Result, Sse, sse};
use axum::routing::{get, post};
use axum::{Json, Router, body::Bytes, http::StatusCode};
use futures::StreamExt;
use serde_json::{Value, json};
use sinew_client::{Client, Error, Event, PublishError, SubscribeError};
use sinew_node::{Node, Settings};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// The client, and a token that ends the event streams so that they do not delay the shutdown.
type App = State<(Client, CancellationToken)>;

fn http_error(error: impl Into<Error>) -> (StatusCode, Json<Value>) {
    let error = error.into();
    let status = match error {
        Error::Publish(PublishError::Topic(_) | PublishError::Reserved) => StatusCode::BAD_REQUEST,
        Error::Subscribe(SubscribeError::Pattern(_)) => StatusCode::BAD_REQUEST,
        Error::Publish(PublishError::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    warn!(%status, %error, "refused");
    (status, Json(json!({ "error": error.to_string() })))
}

async fn publish(State((client, _)): App, Path(topic): Path<String>, body: Bytes) -> Result<Json<Value>> {
    // `report` publishes, and returns how many subscribers matched and for how many the message was queued.
    let report = client.message(&topic).payload(&body).report().await.map_err(http_error)?;
    info!(topic, bytes = body.len(), report.matched, report.dropped, "published");
    Ok(Json(json!({ "matched": report.matched, "delivered": report.delivered })))
}

async fn events(State((client, stop)): App, Path(pattern): Path<String>) -> Result<impl IntoResponse> {
    // A slow browser costs at most 64 KiB here and 1,000 messages at the node.
    let options = client.subscription(pattern).window(64 << 10).buffer(1_000).last_values();
    let subscription = options.subscribe().await.map_err(http_error)?;
    let events = subscription.take_until(stop.cancelled_owned()).map(|event| match event {
        Event::Message(message) => {
            let text = String::from_utf8_lossy(message.payload()).replace('\r', "");
            sse::Event::default().event(message.topic()).id(message.seq().to_string()).data(text)
        }
        Event::Lagged(missed) => sse::Event::default().event("lagged").data(missed.to_string()),
        Event::Resumed => sse::Event::default().event("resumed").data(""),
        _ => sse::Event::default().comment("unknown event"),
    });
    Ok(Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(sse::KeepAlive::default()))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().json().with_env_filter(std::env::var("RUST_LOG").as_deref().unwrap_or("info")).init();
    let node = Node::start_with(Settings::embedded("web")).await?;
    let client = sinew_client::connect("memory://web").await?;
    let stop = CancellationToken::new();
    let routes = Router::new().route("/publish/{topic}", post(publish)).route("/events/{pattern}", get(events));
    let app = routes.with_state((client.clone(), stop.clone()));

    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    info!(address = %listener.local_addr()?, "listening");
    let interrupt = async move {
        let _ = tokio::signal::ctrl_c().await;
        stop.cancel();
    };
    axum::serve(listener, app).with_graceful_shutdown(interrupt).await?;
    client.close().await?;
    let drained = node.shutdown().await;
    // `cut` counts the clients that were disconnected with messages still queued.
    info!(drained.cut, "stopped");
    Ok(())
}
