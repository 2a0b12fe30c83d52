//! Receives live frames from a node, and reconnects when necessary.

use std::time::Duration;

use anyhow::{Context, bail};
use sinew_live::Frame;
use sinew_live::frame::FRAME_VERSION;
use tokio::sync::mpsc::Sender;
use tokio::time::{sleep, timeout};

use crate::commands::admin::{Admin, Live};

/// A node sends two frames a second. After this long without one the connection counts as lost.
const SILENCE: Duration = Duration::from_secs(10);

/// Initial and longest reconnect backoff.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// An update for the screen.
#[derive(Debug)]
pub(super) enum Update {
    Frame(Box<Frame>),
    /// The connection is lost, or could not be made; it will be tried again.
    Lost(String),
}

/// Parses a frame, rejecting unknown versions.
pub(super) fn read(json: &str) -> anyhow::Result<Frame> {
    let version: Version = serde_json::from_str(json).context("the response is not a live frame of a sinew node")?;
    if version.v != FRAME_VERSION {
        bail!("frames of version {}, and this program knows only {FRAME_VERSION}", version.v);
    }
    serde_json::from_str(json).context("the frame can't be read")
}

#[derive(serde::Deserialize)]
struct Version {
    v: u32,
}

/// Forwards frames and reconnects until the receiver is dropped. If the screen is slow, the channel fills and the node
/// skips frames.
pub(super) async fn follow(admin: Admin, limit: Duration, first: Live, updates: Sender<Update>) {
    let mut live = Ok(first);
    let mut pause = BACKOFF.0;
    loop {
        let error = match live {
            Ok(live) => {
                pause = BACKOFF.0;
                frames(live, &updates).await
            }
            Err(error) => error,
        };
        if updates.send(Update::Lost(format!("{error:#}"))).await.is_err() {
            return;
        }
        tokio::select! {
            () = sleep(pause) => {}
            () = updates.closed() => return,
        }
        pause = (pause * 2).min(BACKOFF.1);
        live = Live::connect(&admin, limit).await;
    }
}

/// Forwards the frames of one connection and returns the reason it ended.
async fn frames(mut live: Live, updates: &Sender<Update>) -> anyhow::Error {
    loop {
        let frame = match timeout(SILENCE, live.next()).await {
            Ok(Ok(Some(json))) => read(&json),
            Ok(Ok(None)) => Err(anyhow::anyhow!("the node ended the connection")),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(anyhow::anyhow!("no frame for {} s", SILENCE.as_secs())),
        };
        match frame {
            Ok(frame) => {
                if updates.send(Update::Frame(Box::new(frame))).await.is_err() {
                    return anyhow::anyhow!("the screen is closed");
                }
            }
            Err(error) => return error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures;
    use super::*;

    #[test]
    fn frames_are_read_and_others_refused() {
        let json = serde_json::to_string(&fixtures::frame()).expect("is JSON");
        assert_eq!(read(&json).expect("is a frame"), fixtures::frame());
        let newer = json.replace("\"v\":1", "\"v\":2");
        assert!(read(&newer).expect_err("is newer").to_string().contains("version 2"));
        for json in ["", "{}", "[]", "{\"v\":1}"] {
            assert!(read(json).is_err(), "{json}");
        }
    }
}
