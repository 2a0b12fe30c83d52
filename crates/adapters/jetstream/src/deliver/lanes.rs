//! Passes the pull requests of a connection to its tasks, the *lanes*.
//!
//! A lane keeps its messages in order, and is one worker among those that take turns in the log. So requests share a
//! lane if they are for one subscription or follow each other, and subscriptions that wait side by side have one each.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};

use super::consumers::Consumers;
use super::pull::{MAX_WAITING, Pulled, Stage, TOO_MANY, refuse, serve, turn_away};
use crate::format::pull::PullRequest;
use crate::format::subject::ConsumerName;
use crate::port::{Inbox, Port};

/// The consumers that one connection may pull from at once.
const MAX_CONSUMERS: usize = 4_096;

/// Further subscriptions share the turns of these.
const MAX_LANES: usize = 16;

/// For each consumer, the lane that was used last comes last.
#[derive(Debug, Default)]
pub(crate) struct Pulls(HashMap<ConsumerName, Vec<Lane>>);

#[derive(Debug)]
struct Lane {
    requests: mpsc::Sender<Pulled>,
    /// These three are about its last request.
    inbox: Inbox,
    subscriptions: Arc<[u32]>,
    stage: watch::Receiver<Stage>,
}

impl Lane {
    fn is_free(&self, port: &Port) -> bool {
        self.stage.has_changed().is_err() || *self.stage.borrow() == Stage::Over || port.address(&self.inbox).is_none()
    }
}

impl Pulls {
    /// Whether a request waits for messages.
    pub(crate) fn waits(payload: &[u8]) -> bool {
        PullRequest::parse(payload).is_ok_and(|request| !request.no_wait)
    }

    pub(crate) fn add(
        &mut self,
        port: &Arc<Port>,
        consumers: &Arc<Consumers>,
        name: ConsumerName,
        payload: &[u8],
        inbox: Inbox,
    ) {
        let request = match PullRequest::parse(payload) {
            Ok(request) => request,
            Err(status) => return refuse(port, &name, &inbox, &status),
        };
        if port.closed.is_cancelled() {
            return turn_away(port, &inbox, &request);
        }

        let Some(subscriptions) = port.address(&inbox).map(|address| address.subscriptions) else { return };
        let Some(lanes) = self.lanes(&name) else { return refuse(port, &name, &inbox, TOO_MANY) };

        // Only the log gives turns, so a reader's requests take theirs within one lane.
        let max = || if consumers.reader_named(port, &name).is_some() { 1 } else { MAX_LANES };
        let chosen = (lanes.iter().rposition(|lane| lane.subscriptions == subscriptions))
            .or_else(|| lanes.iter().rposition(|lane| lane.is_free(port)))
            .or_else(|| (lanes.len() >= max()).then_some(0));

        let (progress, stage) = watch::channel(Stage::Sent);
        let pulled = Pulled { request, inbox: inbox.clone(), arrived: Instant::now(), stage: progress };
        let previous = lanes.last().map(|lane| lane.stage.clone());
        let start = |first| start(Arc::clone(port), Arc::clone(consumers), name.clone(), previous, first);

        let requests = match chosen {
            None => start(pulled),
            Some(at) => match lanes[at].requests.try_send(pulled) {
                Ok(()) => lanes.remove(at).requests,
                Err(TrySendError::Full(_)) => return refuse(port, &name, &inbox, TOO_MANY),
                Err(TrySendError::Closed(pulled)) => {
                    lanes.remove(at);
                    start(pulled)
                }
            },
        };
        lanes.push(Lane { requests, inbox, subscriptions, stage });
    }

    /// `None` at the limit of consumers.
    fn lanes(&mut self, name: &ConsumerName) -> Option<&mut Vec<Lane>> {
        if !self.0.contains_key(name) {
            self.0.retain(|_, lanes| lanes.iter().any(|lane| !lane.requests.is_closed()));
            if self.0.len() < MAX_CONSUMERS {
                self.0.insert(name.clone(), Vec::new());
            }
        }
        self.0.get_mut(name)
    }
}

/// The new lane lets the connection's `previous` request get into line first.
fn start(
    port: Arc<Port>,
    consumers: Arc<Consumers>,
    name: ConsumerName,
    previous: Option<watch::Receiver<Stage>>,
    first: Pulled,
) -> mpsc::Sender<Pulled> {
    let (sender, requests) = mpsc::channel(MAX_WAITING);
    tokio::spawn(async move {
        if let Some(mut previous) = previous {
            let _is_over = previous.wait_for(|stage| *stage != Stage::Sent).await.is_err();
        }
        serve(port, consumers, name, requests, first).await;
    });
    sender
}
