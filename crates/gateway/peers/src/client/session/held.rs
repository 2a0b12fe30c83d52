//! The frames of a client that wait until other nodes know its new subscriptions. See [`crate::settling`].

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_pubsub::Submission;
use sinew_replica::serve::StreamSession;
use sinew_topic::{Pattern, Topic};
use sinew_wire::call::CallFrame;
use sinew_wire::{Control, HEADER_LEN, PeerId, Subscribe};

use crate::client::context::Context;
use crate::settling::{Released, Settling};

/// Beyond these, the client's frames are not read. Its credit bounds the bytes of its messages.
const MAX_FRAMES: usize = 8_192;
const MAX_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) enum Held {
    Publish(Submission),
    Call(Bytes),
    Stream(Bytes),
    Control(Control),
}

/// Each frame has the time of its arrival, from which its deadline counts.
#[derive(Debug, Default)]
pub(super) struct HeldFrames {
    pub(super) settling: Settling<(Held, Instant)>,
    bytes: usize,
}

impl HeldFrames {
    pub(super) fn hold(&mut self, frame: Held, now: Instant) {
        let deadline = frame.deadline();
        self.bytes += frame.bytes();
        self.settling.hold((frame, now), deadline, now);
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES || self.settling.len() >= MAX_FRAMES
    }

    /// Whether a control frame would change its meaning by overtaking the frames that are held.
    pub(super) fn must_follow(&self, control: &Control) -> bool {
        match control {
            _ if !self.settling.is_holding() => false,
            Control::Subscribe(subscribe)
            | Control::Resume { subscribe, .. }
            | Control::SubscribeEvery { subscribe, .. } => {
                let pattern = Pattern::parse(&subscribe.pattern).ok();
                self.settling.held().any(|(frame, _)| frame.precedes(subscribe, pattern.as_ref()))
            }
            Control::Pong { nonce } => *nonce != 0,
            Control::Unsubscribe { .. } | Control::Every { .. } | Control::Ping { .. } | Control::Settle { .. } => true,
            _ => false,
        }
    }

    pub(super) fn take_all(&mut self) -> Vec<(Held, Instant)> {
        self.bytes = 0;
        self.settling.take_all()
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self, context: &Context) -> Released<(Held, Instant)> {
        let released = self.settling.next(|(frame, _)| frame.recipients(context)).await;
        self.bytes -= released.items.iter().map(|(frame, _)| frame.bytes()).sum::<usize>();
        released
    }
}

impl Held {
    const fn bytes(&self) -> usize {
        match self {
            Self::Call(body) | Self::Stream(body) => body.len(),
            Self::Publish(_) | Self::Control(_) => 0,
        }
    }

    fn deadline(&self) -> Option<Duration> {
        match self {
            Self::Publish(submission) => submission.wants.map(|_| submission.deadline),
            Self::Call(body) => match CallFrame::decode(body) {
                Ok(CallFrame::Request(request)) if request.deadline_ms > 0 => {
                    Some(Duration::from_millis(request.deadline_ms.into()))
                }
                _ => None,
            },
            Self::Stream(_) | Self::Control(_) => None,
        }
    }

    /// A new subscription must not get its client's earlier messages, nor take a number that is still in use.
    fn precedes(&self, subscribe: &Subscribe, pattern: Option<&Pattern>) -> bool {
        match self {
            Self::Publish(submission) => {
                pattern.is_some_and(|pattern| submission.run.names().any(|name| pattern.matches(name)))
            }
            Self::Control(Control::Unsubscribe { subscription }) => *subscription == subscribe.subscription,
            _ => false,
        }
    }

    /// The router chooses a call's provider later, so each node with a provider counts.
    fn recipients(&self, context: &Context) -> Vec<PeerId> {
        match self {
            Self::Publish(submission) => context.pubsub.recipients(&submission.run),
            Self::Call(body) => match CallFrame::decode(body) {
                Ok(CallFrame::Request(request)) => context.discovery.nodes_of(request.name),
                _ => Vec::new(),
            },
            Self::Stream(body) => {
                let topics = StreamSession::written_topics(body);
                let topics = topics.iter().filter_map(|name| Topic::parse(name).ok());
                topics.flat_map(|topic| context.pubsub.interested_nodes(&topic)).collect()
            }
            Self::Control(_) => Vec::new(),
        }
    }
}

/// Takes the time for which a request was held off its deadline.
pub(super) fn after_wait(body: Bytes, waited: Duration) -> Bytes {
    let Ok(CallFrame::Request(mut request)) = CallFrame::decode(&body) else { return body };
    let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
    if request.deadline_ms == 0 || waited_ms == 0 {
        return body;
    }

    request.deadline_ms = request.deadline_ms.saturating_sub(waited_ms).max(1);
    let mut frame = BytesMut::new();
    CallFrame::Request(request).encode(&mut frame);
    frame.freeze().slice(HEADER_LEN..)
}

/// Whether a stream frame stores messages.
pub(super) fn is_write(body: &[u8]) -> bool {
    !StreamSession::written_topics(body).is_empty()
}

/// Whether a call frame starts a call.
pub(super) fn is_request(body: &[u8]) -> bool {
    matches!(CallFrame::decode(body), Ok(CallFrame::Request(_)))
}
