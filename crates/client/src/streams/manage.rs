//! Creates and lists streams.

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::clock;
use sinew_topic::validate_topic;
use sinew_wire::entry::{Entry, EntryLimits};
use sinew_wire::stream::{
    ConsumerInfo, CopyDirection, CopyHealth, CopyInfo, Freshness, LEADER_WAIT, List, Operation, Rejection, Replies,
    Request, Response, StreamConfig, StreamDefinition, StreamDetails, StreamInfo, StreamKind, StreamRules, check_name,
};

use super::error::StreamError;
use super::receipt::Receipt;
use super::requests::check_size;
use super::writes::NO_ANSWER;
use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::messages::PublishError;
use crate::publisher::check_entry;

/// The time limit of requests that change the replicas. The node's own limit is shorter.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);

/// The replicas that a stream needs. All streams of a realm share them.
///
/// ```no_run
/// # use sinew_client::{Client, streams::{Replicas, StreamError}};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let nodes = client.replicate("orders", Replicas::at_least(5)).await?;
/// println!("the replicas are on {}", nodes.join(", "));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replicas {
    count: u8,
    without: Vec<String>,
}

impl Replicas {
    /// At least 1, 3 or 5 replicas. Missing ones are added as nodes become available.
    ///
    /// By default a store takes three. To keep it at one, ask for 1 before you create its first stream.
    pub const fn at_least(count: u8) -> Self {
        Self { count, without: Vec::new() }
    }

    /// Creates the realm's first stream although these nodes do not answer. They must not hold any streams.
    #[must_use]
    pub fn without(self, nodes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { without: nodes.into_iter().map(Into::into).collect(), ..self }
    }
}

impl Client {
    /// Creates a stream, a bucket or a queue. Succeeds if it exists with the same settings. Needs the permission
    /// `manage` for its name.
    ///
    /// # Errors
    /// [`Rejection::Conflict`] if it exists with other settings, or if another stream stores one of its topics.
    pub async fn create_stream(&self, config: StreamConfig) -> Result<(), StreamError> {
        self.replicate(&config.name, Replicas::default()).await?;
        self.shared().execute(Operation::Create(config)).await
    }

    /// Replaces the settings of a stream. Lower limits remove messages at once.
    ///
    /// # Errors
    /// The stream does not exist, or the settings are invalid.
    pub async fn update_stream(&self, config: StreamConfig) -> Result<(), StreamError> {
        self.shared().execute(Operation::Update(config)).await
    }

    /// Adds replicas for the stream of this name, which need not exist yet. Returns the names of the replicas' nodes.
    ///
    /// # Errors
    /// The client may not manage the stream, or the realm has no streams yet and a node does not answer.
    pub async fn replicate(&self, stream: &str, replicas: Replicas) -> Result<Vec<String>, StreamError> {
        check_name(stream)?;
        let request =
            Request::Prepare { stream: stream.to_owned(), replicas: replicas.count, without: replicas.without };
        match self.shared().ask_within(&request, self.shared().config.stream_timeout.max(STORE_TIMEOUT / 4)).await? {
            (Response::Replicas(nodes), _) => Ok(nodes),
            _ => Err(StreamError::Protocol),
        }
    }

    /// Waits until this client has found no store and has had one created. Returns the names of its replicas' nodes.
    #[doc(hidden)]
    pub async fn new_store(&self) -> Vec<String> {
        let nodes = Arc::clone(&self.shared().state.lock().streams.new_store);
        nodes.wait().await.clone()
    }

    /// The streams, buckets and queues that this client may use, sorted by name.
    ///
    /// # Errors
    /// No replica answers.
    pub async fn streams(&self) -> Result<Vec<StreamInfo>, StreamError> {
        self.list_streams(List::default()).await
    }

    /// Like [`Client::streams`], but only those that store a topic that matches `pattern`.
    ///
    /// # Errors
    /// The pattern is invalid, or no replica answers.
    pub async fn streams_for(&self, pattern: &str) -> Result<Vec<StreamInfo>, StreamError> {
        self.list_streams(List { pattern: Some(pattern.to_owned()), ..List::default() }).await
    }

    /// Sends one request of `sinew store`. It is never repeated.
    #[doc(hidden)]
    pub async fn manage_store(&self, request: Vec<u8>) -> Result<Vec<u8>, StreamError> {
        let shared = self.shared();
        match shared.clock.timeout_at(deadline_in(STORE_TIMEOUT), shared.ask_once(&Request::Store, &request)).await {
            Ok(Ok((Response::Done, response))) => Ok(response.into()),
            Ok(Err(error)) => Err(error),
            _ => Err(StreamError::unknown(NO_ANSWER, None)),
        }
    }

    /// The next part of a backup, from 0 on. They end with the connection.
    #[doc(hidden)]
    pub async fn backup_part(&self, part: u64) -> Result<bytes::Bytes, StreamError> {
        let limit = if part == 0 { self.shared().config.stream_timeout } else { STORE_TIMEOUT };
        match self.shared().ask_within(&Request::Backup { part }, limit).await? {
            (Response::Done, bytes) => Ok(bytes),
            _ => Err(StreamError::Protocol),
        }
    }

    /// A stream with its rules.
    #[doc(hidden)]
    pub async fn stream_details(&self, name: &str) -> Result<StreamDetails, StreamError> {
        let request =
            Request::ConsumerDetails { stream: name.to_owned(), name: Some(String::new()), after: String::new() };
        match self.shared().ask(&request).await? {
            (Response::ConsumerDetails(stream, ..), _) => Ok(*stream),
            _ => Err(StreamError::Protocol),
        }
    }

    /// All streams that the client may see, with their rules.
    #[doc(hidden)]
    pub async fn all_stream_details(&self) -> Result<Vec<StreamDetails>, StreamError> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let request = Request::StreamDetails { list: List { after, ..List::default() }, gaps: false };
            let (Response::StreamDetails(page, more), _) = self.shared().ask(&request).await? else {
                return Err(StreamError::Protocol);
            };
            all.extend(page);
            next = more;
        }
        Ok(all)
    }

    /// Starts copying a stream, bucket or queue across the realm's uplink, or with `None` ends that. It needs the
    /// permission to manage the stream and `$store`.
    ///
    /// # Errors
    /// [`Rejection::Conflict`] if a queue, or a stream that has had messages, is to be filled from the hub, or if no
    /// running node has an uplink.
    pub async fn copy_stream(&self, name: &str, direction: Option<CopyDirection>) -> Result<(), StreamError> {
        self.shared().execute(Operation::SetCopy { stream: name.to_owned(), direction }).await
    }

    /// Sets whether publishers on a stream's topics are acknowledged without waiting for the store. Acknowledged messages
    /// can then be lost. It is JetStream's `no_ack`, so JetStream publishes get no answer. Durable publishes always wait.
    ///
    /// # Errors
    /// [`Rejection::Invalid`] for a bucket or a queue.
    pub async fn set_no_ack(&self, name: &str, no_ack: bool) -> Result<(), StreamError> {
        let StreamDetails { config, rules, .. } = self.stream_details(name).await?;
        if rules.as_ref().is_some_and(|rules| rules.no_ack) == no_ack {
            return Ok(());
        }
        if config.kind != StreamKind::Stream {
            return Err(Rejection::Invalid(format!("a {} always waits for the store", config.kind)).into());
        }

        self.define_acks(config, rules, true, no_ack).await
    }

    /// Creates or updates a stream that is to get [`Client::set_no_ack`] next, if `no_ack` is set.
    #[doc(hidden)]
    pub async fn put_stream(&self, config: StreamConfig, exists: bool, no_ack: bool) -> Result<(), StreamError> {
        let result = match exists {
            true => self.update_stream(config.clone()).await,
            false => self.create_stream(config.clone()).await,
        };
        if !no_ack || !matches!(result, Err(StreamError::Rejected(Rejection::Denied(_)))) {
            return result;
        }

        // This login may have the stream only if it never refuses a publisher, so it takes both in one step.
        let rules = if exists { self.stream_details(&config.name).await?.rules } else { None };
        self.define_acks(config, rules, exists, true).await
    }

    async fn define_acks(
        &self,
        config: StreamConfig,
        rules: Option<StreamRules>,
        exists: bool,
        no_ack: bool,
    ) -> Result<(), StreamError> {
        // Its first rules would change the default. A node or log that lacks the setting cannot keep the value.
        if exists && rules.is_none() {
            let name = &config.name;
            let kept = async { self.set_replies(name, self.replies(name).await?).await }.await;
            match kept {
                Err(StreamError::Rejected(refusal)) if !matches!(refusal, Rejection::Unavailable(_)) => {}
                kept => kept?,
            }
        }

        // These allow what a stream without rules does.
        let first_rules = || StreamRules {
            alias: config.name.clone(),
            allow_ttl: true,
            allow_direct: true,
            ..StreamRules::default()
        };
        let rules = StreamRules { no_ack, ..rules.unwrap_or_else(first_rules) };
        let definition = StreamDefinition { config, rules, exists, next_seq: 0 };
        self.shared().execute(Operation::Define(Box::new(definition))).await
    }

    /// Which requests of NATS clients a stream answers.
    ///
    /// # Errors
    /// The stream does not exist, or no leader answers.
    pub async fn replies(&self, name: &str) -> Result<Replies, StreamError> {
        match self.shared().ask(&Request::Replies(name.to_owned())).await? {
            (Response::Replies(_, replies), _) => Ok(replies),
            _ => Err(StreamError::Protocol),
        }
    }

    /// Sets which requests of NATS clients a stream answers.
    ///
    /// # Errors
    /// A bucket answers all, and a stream with [`no_ack`](Client::set_no_ack) none. They refuse other values.
    pub async fn set_replies(&self, name: &str, replies: Replies) -> Result<(), StreamError> {
        self.shared().execute(Operation::SetReplies { stream: name.to_owned(), replies }).await
    }

    /// A stream with the state of its copy.
    #[doc(hidden)]
    pub async fn copy_info(&self, name: &str) -> Result<Option<CopyInfo>, StreamError> {
        match self.shared().ask(&Request::Copies(List { name: Some(name.to_owned()), ..List::default() })).await? {
            (Response::Copies(mut copies, _), _) => Ok(copies.pop()),
            _ => Err(StreamError::Protocol),
        }
    }

    /// How the copy of a stream is doing, if it is copied.
    #[doc(hidden)]
    pub async fn copy_health(&self, name: &str) -> Result<Option<CopyHealth>, StreamError> {
        match self.shared().ask_within(&Request::CopyHealth(name.to_owned()), LEADER_WAIT).await? {
            (Response::CopyHealth(health), _) => Ok(health),
            _ => Err(StreamError::Protocol),
        }
    }

    /// Queues any write, with the one message that it describes.
    #[doc(hidden)]
    pub async fn send_operation(&self, operation: Operation, entry: Option<Entry<'_>>) -> Result<Receipt, StreamError> {
        check_size(&operation)?;
        if let Some(entry) = &entry {
            let state = self.shared().state.lock();
            let is_import = matches!(operation, Operation::Import(_));
            check_entry(entry, &if is_import { EntryLimits::STORED } else { state.limits.for_streams() })?;
        }
        if let Some(append) = operation.append() {
            validate_topic(&append.topic).map_err(PublishError::from)?;
        }
        self.shared().write_when_room(|writes| writes.push(operation, entry.as_ref(), false, clock::now())).await
    }

    /// How many listings and reads have started from a replica that no leader had confirmed, or from a copy that lags,
    /// and so may have been out of date. Each is also logged as a warning.
    pub fn stale_reads(&self) -> u64 {
        self.shared().state.lock().streams.stale_reads
    }

    /// A stream as the leader has it. A change must not be based on an older description.
    #[doc(hidden)]
    pub async fn current_info(&self, name: &str) -> Result<StreamInfo, StreamError> {
        only(self.look_up(named(name), Freshness::Leader).await?, name)
    }

    /// The streams as the leader has them, or only those that store a topic that matches `pattern`.
    #[doc(hidden)]
    pub async fn current_streams(&self, pattern: Option<&str>) -> Result<Vec<StreamInfo>, StreamError> {
        self.look_up(List { pattern: pattern.map(str::to_owned), ..List::default() }, Freshness::Leader).await
    }

    pub(super) async fn stream_info(&self, name: &str) -> Result<StreamInfo, StreamError> {
        only(self.list_streams(named(name)).await?, name)
    }

    pub(super) async fn list_consumers(&self, stream: &str) -> Result<Vec<ConsumerInfo>, StreamError> {
        let (mut all, mut after) = (Vec::new(), String::new());
        loop {
            let (response, _) = self.shared().ask(&Request::Consumers { stream: stream.to_owned(), after }).await?;
            let Response::Consumers(_, page, more) = response else { return Err(StreamError::Protocol) };
            all.extend(page);
            let Some(last) = more else { return Ok(all) };
            after = last;
        }
    }

    /// Creates a bucket or a queue unless it exists, with whatever settings.
    pub(super) async fn ensure_stream(&self, config: StreamConfig) -> Result<(), StreamError> {
        let found = self.look_up(named(&config.name), Freshness::PreferLeader).await;
        match found.and_then(|found| only(found, &config.name)) {
            Err(StreamError::Rejected(Rejection::NoSuchStream(_))) => self.create_stream(config).await,
            // It exists. The refusal of the next request names the permission that this request needs.
            Err(StreamError::Rejected(Rejection::Denied(_))) => Ok(()),
            found => check_kind(&found?, config.kind),
        }
    }

    /// The start of every read that works without a leader.
    async fn list_streams(&self, list: List) -> Result<Vec<StreamInfo>, StreamError> {
        let streams = self.look_up(list, Freshness::PreferLeader).await?;
        if streams.iter().any(|stream| stream.is_stale) {
            self.shared().state.lock().streams.stale_reads += 1;
            tracing::warn!(target: "sinew_client::stale", "no leader is reachable, so a result may be out of date");
        }
        Ok(streams)
    }

    async fn look_up(&self, mut list: List, mut freshness: Freshness) -> Result<Vec<StreamInfo>, StreamError> {
        let shared = self.shared();
        let mut all = Vec::new();
        loop {
            list.stale = freshness.allows_stale();
            let limit = freshness.limit().unwrap_or(shared.config.stream_timeout);
            let answer = match shared.ask_within(&Request::List(list.clone()), limit).await {
                Err(StreamError::Rejected(rejection)) => Err(rejection),
                answer => Ok(answer?.0),
            };

            let Some(answer) = freshness.judge(answer) else { continue };
            match answer {
                Ok(Response::Streams(page, more)) => {
                    all.extend(page);
                    let Some(last) = more else { return Ok(all) };
                    list.after = last;
                }
                Ok(_) => return Err(StreamError::Protocol),
                Err(Rejection::NoLog) => return Ok(all),
                Err(rejection) => return Err(rejection.into()),
            }
        }
    }
}

fn named(name: &str) -> List {
    List { name: Some(name.to_owned()), ..List::default() }
}

fn only(mut found: Vec<StreamInfo>, name: &str) -> Result<StreamInfo, StreamError> {
    found.pop().ok_or_else(|| Rejection::NoSuchStream(name.to_owned()).into())
}

pub(super) fn check_kind(info: &StreamInfo, wanted: StreamKind) -> Result<(), StreamError> {
    let StreamConfig { name, kind, .. } = &info.config;
    if *kind == wanted {
        Ok(())
    } else {
        Err(Rejection::Conflict(format!("{name} is a {kind}, not a {wanted}")).into())
    }
}
