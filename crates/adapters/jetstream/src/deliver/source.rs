//! Where a pull or a push gets its messages: from a reader, or as a worker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_core::session::GAP;
use sinew_replica::serve::ANY_WORKER;
use sinew_wire::stream::{ConsumerRef, Counts, Mark, Operation, Rejection, Verdict};
use tokio_util::sync::CancellationToken;

use super::batch::Origin;
use super::consumers::Consumers;
use super::reader::{Read, Reader};
use super::worker::Worker;
use crate::format::consumer::ConsumerConfig;
use crate::format::message::{Stored, status};
use crate::format::subject::{ConsumerName, ack_subject};
use crate::log::{Log, PAUSE};
use crate::port::{Outgoing, Port};

/// The longest wait of one request to the log.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
enum Kind {
    Reader(Arc<Reader>),
    Worker(Worker),
}

#[derive(Debug)]
pub(crate) enum Taken {
    Read(Read),
    Leased(Vec<Stored>, Counts),
    Nothing,
}

impl Taken {
    /// Whether the messages after these are leased already.
    pub(crate) const fn is_leased_ahead(&self) -> bool {
        matches!(self, Self::Leased(_, Counts { has_more: true, .. }))
    }

    /// Whether it has messages, and others follow them.
    pub(crate) const fn has_more(&self) -> bool {
        match self {
            Self::Read(read) => !read.messages.is_empty() && read.after.pending > 0,
            Self::Leased(messages, counts) => !messages.is_empty() && counts.messages > 0,
            Self::Nothing => false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Source {
    kind: Kind,
    ack_prefix: String,
    has_rules: bool,
    headers_only: bool,
    needs_acks: bool,
}

/// What is known of a consumer while its [`Source`] is busy.
#[derive(Debug)]
pub(crate) struct About {
    pub(crate) name: ConsumerName,
    pub(crate) stream_id: u64,
    pub(crate) config: ConsumerConfig,
    pub(crate) origin: Origin,
    /// The last delivery to this connection, or before that to any.
    pub(crate) last: Mark,
    used: Used,
    /// When to tell the consumer again that it is in use.
    pub(crate) touch_at: Option<Instant>,
}

#[derive(Debug)]
enum Used {
    Reader(Arc<Reader>),
    Stored(ConsumerRef),
}

impl Source {
    pub(crate) async fn open(
        port: &Port,
        consumers: &Consumers,
        name: &ConsumerName,
    ) -> Result<(Self, About), Rejection> {
        let reading = |reader: Arc<Reader>| {
            port.note_reader(reader.stream_id, &reader.name, &reader.removed);
            let (config, last) = (reader.config(), reader.position().delivered);
            (Kind::Reader(Arc::clone(&reader)), reader.stream_id, reader.has_rules, config, last)
        };
        let (kind, stream_id, has_rules, config, last) = match consumers.reader_named(port, name) {
            Some(reader) => reading(reader),
            None => match port.log.consumer(&name.stream, &name.consumer).await? {
                (stream, Some(consumer)) => {
                    let config = ConsumerConfig::of(&consumer);
                    let earlier = ConsumerConfig::earlier_deliveries(&consumer);
                    let worker = Kind::Worker(Worker::new(config.reference(&stream), earlier));
                    let last = Mark { delivery: earlier + consumer.delivered.delivery, ..consumer.delivered };
                    (worker, stream.id, stream.rules.is_some(), config, last)
                }
                (stream, None) => consumers
                    .reader(stream.id, &name.consumer)
                    .map(reading)
                    .ok_or_else(|| Rejection::NoSuchConsumer(name.consumer.clone()))?,
            },
        };
        let (used, acknowledged) = match &kind {
            Kind::Reader(reader) => (Used::Reader(Arc::clone(reader)), None),
            Kind::Worker(worker) => {
                (Used::Stored(worker.consumer.clone()), config.needs_acks().then(|| worker.consumer.clone()))
            }
        };
        port.remember(name, acknowledged);

        let (stream, topics) = match &used {
            Used::Reader(reader) => {
                let scope = reader.scope();
                (scope.stream, scope.topics)
            }
            Used::Stored(consumer) => (consumer.stream.clone(), consumer.topics.clone()),
        };
        let workers = config.push().and_then(|push| push.group);
        let origin = Origin { stream, consumer: name.consumer.clone(), topics, workers };

        let source = Self {
            kind,
            ack_prefix: name.ack_prefix(),
            has_rules,
            headers_only: config.headers_only,
            needs_acks: config.needs_acks(),
        };
        Ok((
            source,
            About {
                name: name.clone(),
                stream_id,
                touch_at: config.idle().map(|_| Instant::now()),
                config,
                origin,
                last,
                used,
            },
        ))
    }

    /// Waits for up to `max` messages. To stop waiting, cancel `stop` and go on polling.
    pub(crate) async fn take(
        &mut self,
        log: &Log,
        max: u32,
        wait: Duration,
        stop: &CancellationToken,
    ) -> Result<Taken, Rejection> {
        let reader = match &mut self.kind {
            Kind::Worker(worker) => {
                return worker
                    .take(log, max, wait, stop)
                    .await
                    .map(|(messages, counts)| Taken::Leased(messages, counts));
            }
            Kind::Reader(reader) => reader,
        };
        tokio::select! {
            biased;
            () = reader.removed.cancelled() => match reader.is_frozen() {
                // After a conflict the consumer is looked up again.
                true => Err(Rejection::Conflict("the consumer has moved into the log".to_owned())),
                false => Err(Rejection::NoSuchConsumer(reader.name.clone())),
            },
            read = reader.read(log, max, wait), if !reader.is_frozen() => match read {
                Err(Rejection::Unavailable(_)) => Ok(Taken::Nothing),
                read => read.map(Taken::Read),
            },
            () = stop.cancelled() => Ok(Taken::Nothing),
        }
    }

    /// Offers the messages, which have no subscriptions yet, until one is declined. The rest is taken again later.
    pub(crate) async fn hand_over(
        &self,
        log: &Log,
        taken: Taken,
        last: &mut Mark,
        mut offer: impl FnMut(Outgoing, &Stored) -> bool,
    ) {
        let nobody: Arc<[u32]> = Arc::new([]);
        let mut offer = |message: &Stored, delivery: u64, pending: u64, has_gap: bool| {
            let Stored { seq, deliveries, time_ms, .. } = *message;
            let reply = ack_subject(
                &self.ack_prefix,
                [deliveries.into(), seq, delivery, time_ms.saturating_mul(1_000_000), pending],
            );
            let size = self.headers_only.then(|| message.payload.len().to_string());
            let mut added = Vec::new();
            added.extend(size.as_deref().map(|size| ("Nats-Msg-Size", size)));
            added.extend(has_gap.then_some((GAP, "unknown")));
            let headers = message.headers(self.has_rules, &added);
            let payload = if self.headers_only { Bytes::new() } else { message.payload.clone() };
            let (subscriptions, subject) = (Arc::clone(&nobody), Arc::clone(&message.subject));
            let is_sent = offer(Outgoing { subscriptions, subject, reply: Some(reply), headers, payload }, message);
            *last = if is_sent { Mark { delivery, seq: last.seq.max(seq) } } else { *last };
            is_sent
        };
        match (&self.kind, taken) {
            (Kind::Reader(reader), Taken::Read(read)) => reader.hand_over(read, offer),
            (Kind::Worker(worker), Taken::Leased(messages, counts)) => {
                let mut pending =
                    counts.messages + messages.iter().filter(|message| message.deliveries == 1).count() as u64;
                let sent = (0..).zip(&messages).take_while(|(at, message)| {
                    pending -= u64::from(message.deliveries == 1);
                    offer(
                        message,
                        if counts.first_delivery == 0 {
                            message.seq
                        } else {
                            worker.earlier + counts.first_delivery + at
                        },
                        pending,
                        false,
                    )
                });

                let (sent, rest) = messages.split_at(sent.count());
                if !self.needs_acks {
                    worker.finish(log, sent);
                }
                if !rest.is_empty() {
                    worker.give_back(log, rest.iter().map(|message| message.seq).collect()).await;
                }
            }
            _ => {}
        }
    }
}

impl About {
    /// Keeps the consumer from being removed as unused.
    pub(crate) fn touch(&mut self, log: &Log, now: Instant) {
        let Some(idle) = self.config.idle().filter(|_| self.touch_at.is_some_and(|at| at <= now)) else { return };
        self.touch_at = now.checked_add((idle / 3).max(PAUSE));
        match &self.used {
            Used::Reader(reader) => reader.touch(),
            Used::Stored(consumer) => {
                let nothing = Operation::Ack {
                    consumer: consumer.clone(),
                    worker: ANY_WORKER,
                    verdict: Verdict::Progress,
                    ranges: Vec::new(),
                };
                let store = log.store.clone().with_patience(Duration::ZERO);
                tokio::spawn(async move { store.execute(nothing).await });
            }
        }
    }

    pub(crate) fn is_removed(&self) -> bool {
        matches!(&self.used, Used::Reader(reader) if reader.removed.is_cancelled())
    }
}

/// The headers of a heartbeat.
pub(crate) fn heartbeat(last: Mark, stalled_on: Option<&str>) -> Bytes {
    let (delivery, seq) = (last.delivery.to_string(), last.seq.to_string());
    let mut headers = vec![("Nats-Last-Consumer", delivery.as_str()), ("Nats-Last-Stream", seq.as_str())];
    headers.extend(stalled_on.map(|subject| ("Nats-Consumer-Stalled", subject)));
    status("100 Idle Heartbeat", &headers)
}
