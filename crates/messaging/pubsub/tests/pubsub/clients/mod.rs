//! Options of a client: a shared queue, permissions and intervals.

mod access;
mod demand;
mod flushes;
mod intervals;
mod large;
mod mixed;
mod repair;
mod replies;
mod retained;
mod shared_queue;
mod stretches;

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_access::Permit;
use sinew_core::{Interval, Limits};
use sinew_pubsub::{PubSubConfig, Queued, SessionQueue, SubscribeError, Subscription, SubscriptionSpec, Wants};
use sinew_wire::entry::Entries;
use sinew_wire::{Control, Headers, PeerId};

use crate::support::mesh::Mesh;
use crate::support::{Client, Options, Seen, Service};

const NOTHING: [&str; 0] = [];

fn service() -> Service {
    Service::start(PubSubConfig::default())
}

fn session_as(service: &Service, permit: Permit, messages: usize) -> (SessionQueue, Client) {
    let queue = service.hub.session_queue(permit, Limits { messages, bytes: 1 << 20 });
    let client = service.client_of(Arc::clone(queue.client()), PeerId::from_public_key([8; 32]), 1);
    (queue, client)
}

fn session(service: &Service, messages: usize) -> (SessionQueue, Client) {
    session_as(service, Permit::unrestricted(), messages)
}

/// Empties a queue. A message is shown with its subscriptions and its reply address.
fn drain(queue: &SessionQueue) -> Vec<String> {
    let show = |item| match item {
        Queued::Messages { slice, subscriptions, .. } => Entries::new(slice.block())
            .map(|(_, entry)| {
                let reply = Headers::decode(entry.headers).expect("valid").get("reply-to").unwrap_or_default();
                format!("{}{subscriptions:?}{}", entry.payload.escape_ascii(), reply.escape_ascii())
            })
            .collect(),
        Queued::Gap { subscription, missed } => vec![format!("missed {missed}[{subscription}]")],
        Queued::Barrier(token) => vec![format!("barrier {token}")],
        Queued::Published(result) => vec![format!("{} of {}", result.delivered, result.matched)],
    };
    std::iter::from_fn(|| queue.pop(usize::MAX, usize::MAX, Instant::now())).flat_map(show).collect()
}

/// Everything that a client of Sinew's own protocol receives.
fn received(client: &Client) -> Vec<String> {
    let show = |seen| match seen {
        Seen::Message { payload, .. } => payload,
        Seen::Control(Control::Lagged { missed, .. }) => format!("missed {missed}"),
        Seen::Control(Control::PublishDenied { topic, .. }) => format!("denied {topic}"),
        Seen::Control(Control::PublishResult(result)) => match result.refusal {
            Some(refusal) => format!("{refusal:?}"),
            None => format!("{} of {}", result.delivered, result.matched),
        },
        Seen::Control(other) => format!("{other:?}"),
    };
    client.read().into_iter().map(show).collect()
}

fn try_subscribe(
    service: &Service,
    client: &Client,
    pattern: &str,
    adjust: impl FnOnce(&mut SubscriptionSpec),
) -> Result<Arc<Subscription>, SubscribeError> {
    let mut spec = SubscriptionSpec::new(1, pattern.parse().expect("a pattern"));
    adjust(&mut spec);
    service.hub.subscribe(spec, &client.state, Instant::now(), || {})
}

fn in_group(spec: &mut SubscriptionSpec) {
    spec.group = Some("workers".into());
}

fn wants(wants: Wants) -> Options {
    Options { wants: Some(wants), ..Options::default() }
}

fn interval(text: &str) -> Interval {
    text.parse().expect("an interval")
}

fn viewer(service: &Service, pattern: &str, every: &str) -> (Client, Arc<Subscription>) {
    let client = service.client(2);
    let subscription = client.subscribe_with(1, pattern, |spec| spec.every = interval(every));
    (client, subscription)
}

/// Advances the paused clock.
async fn wait(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Advances the clock while the links carry frames.
async fn run_for(mesh: &mut Mesh, millis: u64) {
    for _ in 0..millis / 5 {
        mesh.flow();
        wait(5).await;
    }
    mesh.flow();
}
