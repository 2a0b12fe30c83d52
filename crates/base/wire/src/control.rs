use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::bits::bit_set;
use crate::find::{FoundRow, FoundRows, MAX_FOUND, check_question};
use crate::label::{check_prefix, check_service};
use crate::service::{Announce, LookupOutcome, ServiceInstance, ServiceSummaryRow, fitting};
use crate::{
    DecodeError, Limit, PROTOCOL_VERSION, PeerId, ProviderHealth, Refusal, Serve, check_group, check_name, check_realm,
    codec,
};

/// A control frame: any frame between client and node that carries neither messages nor calls.
///
/// Variants are encoded by their index, so add new ones at the end. Golden tests pin the bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Control {
    /// The dialer's first frame.
    Hello(Hello),
    /// Answer to [`Hello`]: the link is open.
    Welcome(Welcome),
    /// The last frame of either side, with the reason for closing.
    Goodbye(Goodbye),
    /// Asks for a [`Control::Pong`], which comes after everything sent before it on this link was processed. Serves
    /// as keep-alive and as flush.
    Ping {
        /// Returned unchanged.
        nonce: u64,
    },
    /// Answer to [`Control::Ping`].
    Pong {
        /// As received.
        nonce: u64,
    },
    /// Client to node: start a subscription.
    Subscribe(Subscribe),
    /// Node to client: the subscription is active and receives all later messages.
    Subscribed {
        /// The client's number for it.
        subscription: u32,
    },
    /// Client to node: end a subscription.
    Unsubscribe {
        /// The client's number for it.
        subscription: u32,
    },
    /// Node to client: the subscription has ended. Nothing more comes for it.
    Unsubscribed {
        /// The client's number for it.
        subscription: u32,
        /// The reason, if the node ended the subscription or refused the [`Control::Subscribe`].
        refusal: Option<Refusal>,
    },
    /// Node to client: returns publish credit for the entries that the node has processed.
    PublishCredit {
        /// Entry bytes.
        bytes: u64,
    },
    /// Client to node: returns delivery credit for the entries that the application has consumed.
    DeliverCredit {
        /// The client's number for it.
        subscription: u32,
        /// Entry bytes.
        bytes: u64,
    },
    /// Client to node: the application took the last message of the run with this token.
    DeliverAck {
        /// From [`crate::deliver::DeliverHeader::ack`].
        token: u64,
    },
    /// Node to client: the outcome of a run that requested a result.
    PublishResult(PublishResult),
    /// Node to client: messages were dropped at this point in the subscription's stream.
    Lagged {
        /// The client's number for it.
        subscription: u32,
        /// The number of dropped messages. See [`Features::UNCOUNTED_GAPS`] for 0.
        missed: u64,
    },
    /// Client to node: asks for [`Control::Settled`] once all other nodes know the client's subscriptions.
    Settle {
        /// Returned unchanged.
        nonce: u64,
    },
    /// Answer to [`Control::Settle`], at the latest after a few seconds.
    Settled {
        /// As received.
        nonce: u64,
        /// Other live nodes that have confirmed.
        nodes: u32,
        /// Other nodes that seem to be up and did not confirm in time.
        missing: u32,
    },
    /// Client to node: announces a service.
    Announce(Announce),
    /// Node to client: the lease was granted or renewed.
    Announced {
        /// The client's number for it.
        lease: u32,
        /// Renew within this time, in milliseconds.
        ttl_ms: u64,
    },
    /// Node to client: the lease has ended.
    LeaseEnded {
        /// The client's number for it.
        lease: u32,
        /// The reason, if the node ended the lease or refused the [`Control::Announce`].
        refusal: Option<Refusal>,
    },
    /// Client to node: renews a lease. Answered by [`Control::Announced`] or [`Control::LeaseEnded`].
    Renew {
        /// The client's number for it.
        lease: u32,
    },
    /// Client to node: ends a lease. Answered by [`Control::LeaseEnded`].
    Withdraw {
        /// The client's number for it.
        lease: u32,
    },
    /// Client to node: looks up the providers of a service.
    Lookup {
        /// The request's number, unique among the client's open requests.
        request: u32,
        /// The service.
        name: String,
        /// Timeout in milliseconds; 0 for the node's default.
        deadline_ms: u64,
    },
    /// Answer to [`Control::Lookup`].
    LookupResult {
        /// The client's number for the request.
        request: u32,
        /// What was found.
        outcome: LookupOutcome,
    },
    /// Client to node: lists the services, one page at a time.
    ListServices {
        /// The request's number, unique among the client's open requests.
        request: u32,
        /// The last name of the previous page.
        after: Option<String>,
    },
    /// Answer to [`Control::ListServices`]: made by [`Control::service_page`].
    ServicePage {
        /// The client's number for the request.
        request: u32,
        /// Sorted by name.
        services: Vec<ServiceSummaryRow>,
        /// Whether another page follows.
        more: bool,
    },
    /// Client to node: reports all services with this prefix, and then each change in their number of instances, until
    /// [`Control::Unwatch`].
    WatchServices {
        /// The request's number, unique among the client's open requests.
        request: u32,
        /// Compared byte by byte; empty for all.
        prefix: String,
    },
    /// Node to client: the number of instances of a watched service. Rapid changes may be merged.
    ServiceChanged {
        /// The client's number for the request.
        request: u32,
        /// The service.
        name: String,
        /// Its providers in the realm, 0 when it is gone.
        instances: u32,
    },
    /// Node to client: nothing more comes for this watch.
    WatchEnded {
        /// The client's number for the request.
        request: u32,
        /// The reason, if the node ended the watch or refused the [`Control::WatchServices`].
        refusal: Option<Refusal>,
    },
    /// Client to node: end a watch. Answered by [`Control::WatchEnded`].
    Unwatch {
        /// The client's number for the request.
        request: u32,
    },
    /// Client to node: announces a procedure. Answered by [`Control::Announced`] or [`Control::LeaseEnded`].
    Serve(Serve),
    /// Client to node: reports the provider's health for one lease. Not answered.
    ServeHealth {
        /// The client's number for it.
        lease: u32,
        /// The reported health.
        health: ProviderHealth,
    },
    /// Node to a client with [`Features::LIMITS`]: the value of a limit.
    Limit {
        /// Which limit.
        limit: Limit,
        /// Its value.
        allowed: u64,
    },
    /// Client to a node with [`Features::RESUMES`]: like [`Control::Subscribe`], for a subscription from the client's
    /// previous connection. The node sends [`Control::Lagged`] for the messages missed since then, if it has counted
    /// them.
    Resume {
        /// The subscription, with its previous number.
        subscribe: Subscribe,
        /// How many of the subscription's messages this node has delivered or reported as missed, as counted by the
        /// client over all its connections to the node.
        position: u64,
    },
    /// Node to a client with [`Features::CERTIFICATE`], before the welcome: proves that the node belongs to the realm.
    NodeProof {
        /// The node's line in the access list, or that of its invite, with the list's signature.
        proof: String,
        /// The node's certificate, if it has no line.
        certificate: Option<String>,
    },
    /// Answer to [`Control::NodeProof`]: the client's certificate, if it has one.
    Certificate(Option<String>),
    /// Node to a client with [`Features::ACCESS`]: its messages on this topic are being dropped.
    PublishDenied {
        /// The topic.
        topic: String,
        /// Names the line of the access list.
        reason: Refusal,
    },
    /// Client to a node with [`Features::FIND`]: searches the names and descriptions of the realm's services.
    FindServices {
        /// The request's number, unique among the client's open requests.
        request: u32,
        /// At most [`crate::find::MAX_QUESTION`] bytes.
        question: String,
        /// How long to wait for other nodes, in milliseconds; 0 for the node's default.
        wait_ms: u32,
    },
    /// Answer to [`Control::FindServices`].
    ServicesFound {
        /// The client's number for the request.
        request: u32,
        /// The matches, or why the node refused.
        outcome: Result<FoundRows, Refusal>,
    },
    /// Client to a node with [`Features::EVERY`]: [`Control::Subscribe`] or [`Control::Resume`], with an interval.
    SubscribeEvery {
        /// The subscription.
        subscribe: Subscribe,
        /// As in [`Control::Resume`], if it resumes.
        position: Option<u64>,
        /// As in [`Control::Every`].
        every_ms: u32,
    },
    /// Client to a node with [`Features::EVERY`]: changes a subscription's interval. Not answered, unless the node
    /// refuses it and ends the subscription.
    Every {
        /// The client's number for it.
        subscription: u32,
        /// Milliseconds between two messages of a topic: 0 for every message, 10 to 300,000, or `u32::MAX` for a pause.
        every_ms: u32,
    },
    /// Node to a client with [`Features::LOGIN`], in place of [`Control::NodeProof`].
    LoginWanted {
        /// As in [`Control::NodeProof`].
        proof: String,
        /// As in [`Control::NodeProof`].
        certificate: Option<String>,
    },
    /// Answer to [`Control::LoginWanted`], once the client trusts the node.
    Login(SecretLogin),
    /// Answer to [`Control::Login`]. The welcome follows.
    LoggedIn {
        /// The id under which the client publishes.
        id: PeerId,
    },
    /// Node to a client with [`Features::RENEWAL`] whose token expires: after the welcome, and as the answer to
    /// [`Control::RenewToken`].
    TokenExpires {
        /// The connection ends after this many milliseconds.
        in_ms: u64,
        /// Why a new token has not replaced the old one.
        refusal: Option<Refusal>,
    },
    /// Client to node, once for each [`Control::TokenExpires`]: a newer token of the same login.
    RenewToken(SecretLogin),
}

/// A user and password, or a token. `Debug` shows no secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretLogin {
    /// `None` for a token.
    pub user: Option<String>,
    /// The password or token.
    pub secret: String,
}

impl SecretLogin {
    /// The most bytes of both fields, so that they fit in a frame.
    pub const MAX_BYTES: usize = 15 << 10;
}

impl std::fmt::Debug for SecretLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretLogin").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Control {
    /// A liveness probe. It ends a nonexistent watch, which every node answers at once with [`Control::WatchEnded`].
    /// [`Control::Ping`] is unsuitable, because its answer waits for earlier publishes, which may be blocked.
    pub const PROBE: Self = Self::Unwatch { request: 0 };

    /// A page of the listing. Rows beyond what one frame holds are left out, and `more` is set.
    pub fn service_page(request: u32, mut services: Vec<ServiceSummaryRow>, more: bool) -> Self {
        let fit = fitting(&services);
        let more = more || fit < services.len();
        services.truncate(fit);
        Self::ServicePage { request, services, more }
    }

    /// Decodes the body of a control frame. The body's size was limited by [`crate::FrameHeader::decode`].
    ///
    /// Also runs [`Control::validate`].
    pub fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        let control: Self = codec::decode_control(body)?;
        control.validate()?;
        Ok(control)
    }

    /// Checks the lengths of all strings, and rejects control characters, which could reach an operator's terminal.
    pub fn validate(&self) -> Result<(), DecodeError> {
        match self {
            Self::Hello(hello) => hello.validate(),
            Self::Subscribe(subscribe) | Self::Resume { subscribe, .. } | Self::SubscribeEvery { subscribe, .. } => {
                subscribe.validate()
            }
            Self::Announce(announce) => announce.validate(),
            Self::Serve(serve) => serve.validate(),
            Self::Lookup { name, .. } | Self::ServiceChanged { name, .. } => check_service(name),
            Self::LookupResult { outcome: LookupOutcome::Found(instances), .. } => {
                instances.iter().try_for_each(ServiceInstance::validate)
            }
            Self::ListServices { after, .. } => after.as_deref().map_or(Ok(()), check_service),
            Self::ServicePage { services, .. } => services.iter().try_for_each(|row| check_service(&row.name)),
            Self::FindServices { question, .. } => check_question(question),
            Self::ServicesFound { outcome: Ok(found), .. } => FoundRow::validate_all(&found.rows, MAX_FOUND),
            Self::WatchServices { prefix, .. } => check_prefix(prefix),
            Self::PublishDenied { topic, .. } => crate::label::check_topic(topic),
            _ => Ok(()),
        }
    }
}

/// The kind of peer that opens a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// An application.
    Client,
    /// Another node of the realm.
    Node,
    /// A node or an operator that requests the channel [`Hello::name`] from a node with [`Features::CHANNELS`].
    Channel,
}

/// Optional protocol features. Unknown bits are ignored, so that old and new versions interoperate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Features(pub u64);

impl Features {
    /// Can read runs packed by lz4.
    pub const LZ4: Self = Self(1);

    /// The client understands [`Control::Limit`].
    pub const LIMITS: Self = Self(2);

    /// The client returns delivery credit only for messages that the application has consumed. Before it sends
    /// [`Control::Unsubscribe`], it returns the credit for all of those. So the node knows which messages a queue group
    /// member has not consumed, and can give them to another member.
    pub const TAKEN: Self = Self(4);

    /// Supports [`Control::Resume`].
    pub const RESUMES: Self = Self(8);

    /// A client that knows [`RefusedRun::Denied`] and [`Control::PublishDenied`], or a node that can enforce an access
    /// list.
    pub const ACCESS: Self = Self(1 << 4);

    /// The client asks for [`Control::NodeProof`]. It is not among [`Features::OURS`], because only a client that knows
    /// the realm's key can check the proof.
    pub const CERTIFICATE: Self = Self(1 << 5);

    /// The client has a password or token, and asks for [`Control::LoginWanted`]. Not among [`Features::OURS`].
    pub const LOGIN: Self = Self(1 << 28);

    /// Supports [`Control::TokenExpires`] and [`Control::RenewToken`].
    pub const RENEWAL: Self = Self(1 << 40);

    /// Supports subscriptions with a minimum interval between messages.
    pub const EVERY: Self = Self(1 << 6);

    /// Calls between two nodes go on over their next link. See [`crate::MeshControl::ResumeCalls`].
    pub const RESUMED_CALLS: Self = Self(1 << 45);

    /// The node answers a [`crate::MeshControl::Marker`].
    pub const MARKERS: Self = Self(1 << 46);

    /// Supports the search for services.
    pub const FIND: Self = Self(1 << 7);

    /// A node that knows [`crate::call::ENDLESS`] and [`crate::call::Flags::INSTANCE`].
    pub const LASTING_CALLS: Self = Self(1 << 48);

    /// Supports durable streams.
    pub const STREAMS: Self = Self(1 << 8);

    /// Accepts messages with more than 4 KiB of headers.
    pub const LARGE_HEADERS: Self = Self(1 << 9);

    /// Accepts messages of up to [`crate::MAX_LARGE_PAYLOAD`], whatever it may publish itself.
    pub const LARGE_PAYLOADS: Self = Self(1 << 10);

    /// Supports the stream requests that read single messages, list topics and purge.
    pub const STREAM_TOPICS: Self = Self(1 << 11);

    /// Supports streams and consumers with rules.
    pub const STREAM_RULES: Self = Self(1 << 12);

    /// Supports streams that are copied across an uplink.
    pub const STREAM_COPIES: Self = Self(1 << 13);

    /// Reads a count of 0 in [`Control::Lagged`] or [`crate::MeshControl::MissedBy`] as a gap of unknown size.
    pub const UNCOUNTED_GAPS: Self = Self(1 << 14);

    /// Supports [`crate::stream::Request::FetchPages`].
    pub const STREAM_PAGES: Self = Self(1 << 15);

    /// Supports [`crate::stream::Series`], and [`crate::stream::Request::FetchPages`] from another node.
    pub const STREAM_SERIES: Self = Self(1 << 30);

    /// Supports order per key, the errors of failed messages, and listing a consumer's messages.
    pub const STREAM_JOBS: Self = Self(1 << 29);

    /// Supports [`crate::stream::Request::CopyHealth`].
    pub const COPY_HEALTH: Self = Self(1 << 31);

    /// A node that knows [`crate::forward::Flags::PASSED_ON`].
    pub const PASSED_ON: Self = Self(1 << 16);

    /// A node that knows [`crate::MeshControl::MissedBy`].
    pub const MISSED_BY: Self = Self(1 << 17);

    /// A node that accepts [`Role::Channel`].
    pub const CHANNELS: Self = Self(1 << 18);

    /// A node that replicates retained values.
    pub const RETAINED: Self = Self(1 << 19);

    /// A node that knows [`crate::forward::ForwardHeader::hops`].
    pub const HOPS: Self = Self(1 << 20);

    /// A node that knows [`crate::MeshControl::Behind`].
    pub const BEHIND: Self = Self(1 << 24);

    /// A node that requeues dead letters itself. A client that knows [`RefusedRun::RetainedQuota`] and
    /// [`RefusedRun::RateQuota`].
    pub const RIGHTS: Self = Self(1 << 26);

    /// A node that knows [`crate::MeshControl::Overlooked`].
    pub const OVERLOOKED: Self = Self(1 << 27);

    /// A node that writes its clients' plain publishes to their streams, and knows [`crate::forward::Flags::STORED`].
    /// A client that knows [`RefusedRun::StoreUnavailable`].
    pub const PLAIN_WRITES: Self = Self(1 << 25);

    /// Mixed runs: the topic field of a publish, deliver or forward frame may list a topic for each message.
    pub const MIXED_RUNS: Self = Self(1 << 32);

    /// A node that serves its copy of the catalog of streams, and says so if it has none.
    pub const CATALOG: Self = Self(1 << 33);

    /// Supports [`crate::stream::Operation::Renew`] and the other requests about one delivery or one consumer's letter.
    pub const LEASES: Self = Self(1 << 50);

    /// Supports [`crate::stream::Transaction`].
    pub const TRANSACTIONS: Self = Self(1 << 52);

    /// Supports [`crate::stream::Replies`].
    pub const REPLIES: Self = Self(1 << 34);

    /// Supports [`crate::stream::Request::Backup`].
    pub const BACKUPS: Self = Self(1 << 35);

    /// Supports [`crate::stream::Import::SERVER`], [`crate::stream::ImportedState`], and imported messages of any size.
    pub const IMPORTS: Self = Self(1 << 58);

    /// Supports [`crate::stream::Schedule`].
    pub const SCHEDULES: Self = Self(1 << 53);

    /// In a large realm, the node stays in contact only with its neighbours, and passes on what others need.
    pub const NEIGHBOURS: Self = Self(1 << 43);

    /// The client answers no request that its subscriptions get. Not among [`Features::OURS`].
    pub const WATCHER: Self = Self(1 << 36);

    /// All features of this version.
    pub const OURS: Self = Self::LZ4
        .with(Self::LIMITS)
        .with(Self::TAKEN)
        .with(Self::RESUMES)
        .with(Self::ACCESS)
        .with(Self::RIGHTS)
        .with(Self::RENEWAL)
        .with(Self::EVERY)
        .with(Self::FIND)
        .with(Self::LASTING_CALLS)
        .with(Self::STREAMS)
        .with(Self::STREAM_TOPICS)
        .with(Self::STREAM_RULES)
        .with(Self::STREAM_COPIES)
        .with(Self::STREAM_PAGES)
        .with(Self::STREAM_SERIES)
        .with(Self::TRANSACTIONS)
        .with(Self::COPY_HEALTH)
        .with(Self::SCHEDULES)
        .with(Self::REPLIES)
        .with(Self::BACKUPS)
        .with(Self::IMPORTS)
        .with(Self::STREAM_JOBS)
        .with(Self::LEASES)
        .with(Self::UNCOUNTED_GAPS)
        .with(Self::OVERLOOKED)
        .with(Self::LARGE_HEADERS)
        .with(Self::LARGE_PAYLOADS)
        .with(Self::BEHIND)
        .with(Self::PLAIN_WRITES)
        .with(Self::PASSED_ON)
        .with(Self::MIXED_RUNS)
        .with(Self::MISSED_BY)
        .with(Self::RESUMED_CALLS)
        .with(Self::MARKERS)
        .with(Self::NEIGHBOURS)
        .with(Self::CATALOG)
        .with(Self::CHANNELS)
        .with(Self::RETAINED)
        .with(Self::HOPS);

    /// The features that both sides support.
    pub const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

bit_set!(pub Features);

/// The dialer's first frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Newest protocol version the sender speaks.
    pub version: u16,
    /// Client, node or channel.
    pub role: Role,
    /// The realm it wants to be in: [`check_realm`].
    pub realm: String,
    /// A random number that a client keeps across reconnects. Together with the peer id it identifies a publisher and
    /// its sequence numbers.
    pub instance: u64,
    /// A display name, which may be empty: [`check_name`].
    pub name: String,
    /// The sender's features.
    pub features: Features,
}

impl Hello {
    /// Runs [`check_realm`] and [`check_name`], as the receiver will.
    pub fn validate(&self) -> Result<(), DecodeError> {
        check_realm(&self.realm)?;
        check_name(&self.name)
    }

    /// Checks whether a node of `realm` admits the sender. The same rule applies to clients and nodes.
    ///
    /// # Errors
    /// [`Refusal::Version`], [`Refusal::Realm`] or [`Refusal::Protocol`], to send in the goodbye.
    pub fn admitted_to(&self, realm: &str) -> Result<(), Refusal> {
        if self.version < PROTOCOL_VERSION {
            return Err(Refusal::Version { node: PROTOCOL_VERSION });
        }
        if crate::stream::is_stored_by_sender(self.instance) {
            return Err(Refusal::Protocol("this instance number is reserved".to_owned()));
        }
        if self.realm != realm {
            return Err(Refusal::Realm(self.realm.clone()));
        }
        Ok(())
    }
}

/// The node's answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The version both will speak.
    pub version: u16,
    /// Number of this session on the node.
    pub session: u64,
    /// The node.
    pub node: PeerId,
    /// The features that both sides support.
    pub features: Features,
    /// Entry bytes that may be published before credit returns.
    pub publish_window: u64,
    /// Maximum publishes that await their result. Further ones are refused.
    pub max_open_acks: u64,
    /// Largest payload of one message, in bytes.
    pub max_message_bytes: u64,
    /// Largest headers of one message, in bytes.
    pub max_header_bytes: u64,
    /// Send something at least this often, in milliseconds.
    pub keep_alive_ms: u64,
    /// The node closes the link after this long without receiving anything, in milliseconds.
    pub idle_timeout_ms: u64,
    /// Where its admin server listens, if it has one.
    pub admin: Option<SocketAddr>,
}

/// Last frame of either side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goodbye {
    /// The reason for closing.
    pub reason: Refusal,
}

/// What a subscription's queue does when it is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Policy {
    /// Drop the oldest queued messages.
    #[default]
    DropOldest,
    /// Drop the newest messages.
    DropNewest,
    /// Keep only the newest message per topic, or per topic and `key` header.
    Latest,
    /// Block the publishers for at most 5 s at a time, then behave like [`Policy::DropOldest`].
    Block,
}

/// Starts a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribe {
    /// The subscription's number, unique within the client.
    pub subscription: u32,
    /// Topic pattern.
    pub pattern: String,
    /// Queue group: each message goes to one member of the group: [`check_group`].
    pub group: Option<String>,
    /// What to do when the queue is full.
    pub policy: Policy,
    /// Queue length on the node, in messages. It must not exceed the node's limit; 0 selects that limit.
    pub buffer: u32,
    /// Whether to begin with the retained messages that match.
    pub last: bool,
    /// Entry bytes the client is ready to hold for this subscription.
    pub window: u64,
}

impl Subscribe {
    /// Runs [`check_group`]. The pattern is not checked here: the node answers an invalid one with a [`Refusal`] and
    /// keeps the link open.
    pub fn validate(&self) -> Result<(), DecodeError> {
        self.group.as_deref().map_or(Ok(()), check_group)
    }
}

/// The outcome of a run. The counts are deliveries: messages times subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishResult {
    /// First sequence number of the run.
    pub first_seq: u64,
    /// Messages in the run.
    pub messages: u32,
    /// Deliveries that were due: for every message, the subscribers that matched it.
    pub matched: u64,
    /// Deliveries confirmed (level acked), or queued for their subscriber (level fire). With a refusal of the store,
    /// the number of messages at the start of the run that are stored.
    pub delivered: u64,
    /// Deliveries known not to have happened.
    pub dropped: u64,
    /// Deliveries with an unknown outcome: the deadline passed, or the subscriber's link broke after they were sent.
    pub unknown: u64,
    /// Messages of the run that were suppressed, because their id was seen before.
    pub duplicates: u32,
    /// The run was refused as a whole.
    pub refusal: Option<RefusedRun>,
}

/// Why a run was refused as a whole, without closing the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RefusedRun {
    /// The publisher required at least one subscriber, and none matched.
    NoSubscribers,
    /// The node's queues are at their memory budget.
    QueueMemory,
    /// Too many acknowledged publishes of this client are open.
    OpenAcks,
    /// The node is draining.
    Draining,
    /// The access list does not allow the client to publish on this topic.
    Denied,
    /// The messages were delivered, but there is no room to retain the last one. Only for MQTT and HTTP clients.
    RetainedFull,
    /// The messages were delivered, but their stream has not confirmed them. It may still store them.
    StoreUnavailable,
    /// The messages were delivered, but their stream or its disks are full. Only for MQTT and HTTP clients.
    StoreFull,
    /// The messages were delivered, but their stream can never take them. Only for MQTT and HTTP clients.
    StoreRefused,
    /// The login has as many retained values as its quota allows. An MQTT or HTTP client's messages were still delivered.
    RetainedQuota,
    /// The login has sent more bytes a second than its quota allows.
    RateQuota,
}
