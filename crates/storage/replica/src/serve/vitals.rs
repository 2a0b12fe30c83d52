//! What monitoring wants to know beside the state: how the replicas are doing, and when consumers were last used.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_stream::Activity;
use sinew_wire::stream::Response;

use super::caller::Caller;
use super::errand::{Answer, Errand};
use super::local::Local;
use crate::channel::json;
use crate::status::Status;

/// The view of one replica.
#[derive(Debug, Serialize, Deserialize)]
pub struct Vitals {
    /// The log.
    pub log: Status,
    /// One for each consumer that was asked for.
    pub consumers: Vec<Activity>,
}

impl Caller {
    /// `None` unless a replica of this release answers. It checks no permission, so name only consumers that the client
    /// may see. Cancel safe.
    pub async fn vitals(&self, stream: String, consumers: Vec<String>) -> Option<Vitals> {
        let answer = self.context.router.ask(Errand::Vitals { stream, consumers }, Bytes::new()).await;
        serde_json::from_slice(&answer.entries).ok()
    }
}

impl Local {
    pub(super) fn vitals(&self, stream: &str, consumers: &[String]) -> Answer {
        let Some(log) = self.log.status() else { return Response::unavailable("the replica has stopped").into() };

        let consumers = consumers.iter().map(|name| self.state.read().activity(stream, name)).collect();
        Answer::new(Response::Done, json(&Vitals { log, consumers }).into())
    }
}
