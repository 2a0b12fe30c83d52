use serde::{Deserialize, Serialize};

use crate::find::{FoundRow, FoundRows, MAX_FOUND, check_question};
use crate::label::{check_prefix, check_service};
use crate::service::{Announce, LookupOutcome, LookupReport, ServiceInstance, ServiceSummaryRow, fitting};
use crate::view::{MAX_PART, ViewEvent, ViewSource};
use crate::{
    DecodeError, Goodbye, Hello, Limit, NodeAddresses, PeerId, ProviderHealth, PublishResult, Refusal, SecretLogin,
    Serve, Subscribe, Timing, Welcome, codec,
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
        /// The number of dropped messages. See [`crate::Features::UNCOUNTED_GAPS`] for 0.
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
    /// Node to a client with [`crate::Features::LIMITS`]: the value of a limit.
    Limit {
        /// Which limit.
        limit: Limit,
        /// Its value.
        allowed: u64,
    },
    /// Client to a node with [`crate::Features::RESUMES`]: like [`Control::Subscribe`], for a subscription from the client's
    /// previous connection. The node sends [`Control::Lagged`] for the messages missed since then, if it has counted
    /// them.
    Resume {
        /// The subscription, with its previous number.
        subscribe: Subscribe,
        /// How many of the subscription's messages this node has delivered or reported as missed, as counted by the
        /// client over all its connections to the node.
        position: u64,
    },
    /// Node to a client with [`crate::Features::CERTIFICATE`], before the welcome: proves that the node belongs to the realm.
    NodeProof {
        /// The node's line in the access list, or that of its invite, with the list's signature.
        proof: String,
        /// The node's certificate, if it has no line.
        certificate: Option<String>,
    },
    /// Answer to [`Control::NodeProof`]: the client's certificate, if it has one.
    Certificate(Option<String>),
    /// Node to a client with [`crate::Features::ACCESS`]: its messages on this topic are being dropped.
    PublishDenied {
        /// The topic.
        topic: String,
        /// Names the line of the access list.
        reason: Refusal,
    },
    /// Client to a node with [`crate::Features::FIND`]: searches the names and descriptions of the realm's services.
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
    /// Client to a node with [`crate::Features::EVERY`]: [`Control::Subscribe`] or [`Control::Resume`], with an interval.
    SubscribeEvery {
        /// The subscription.
        subscribe: Subscribe,
        /// As in [`Control::Resume`], if it resumes.
        position: Option<u64>,
        /// As in [`Control::Every`].
        every_ms: u32,
    },
    /// Client to a node with [`crate::Features::EVERY`]: changes a subscription's interval. Not answered, unless the node
    /// refuses it and ends the subscription.
    Every {
        /// The client's number for it.
        subscription: u32,
        /// Milliseconds between two messages of a topic: 0 for every message, 10 to 300,000, or `u32::MAX` for a pause.
        every_ms: u32,
    },
    /// Node to a client with [`crate::Features::LOGIN`], in place of [`Control::NodeProof`].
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
    /// Node to a client with [`crate::Features::RENEWAL`] whose token expires: after the welcome, and as the answer to
    /// [`Control::RenewToken`].
    TokenExpires {
        /// The connection ends after this many milliseconds.
        in_ms: u64,
        /// Why a new token has not replaced the old one.
        refusal: Option<Refusal>,
    },
    /// Client to node, once for each [`Control::TokenExpires`]: a newer token of the same login.
    RenewToken(SecretLogin),
    /// Node to a client with [`crate::Features::REPORTS`], in place of [`Control::LookupResult`].
    LookupReported {
        /// The client's number for the request.
        request: u32,
        /// What was found, and what may be missing.
        report: LookupReport,
    },
    /// Client to a node with [`crate::Features::REPORTS`]: asks for [`Control::Nodes`] until the link ends.
    WatchNodes,
    /// Node to a client that has sent [`Control::WatchNodes`]: some other nodes that are up. Sent after each change.
    Nodes(Vec<NodeAddresses>),
    /// Between nodes, or with a client that has [`crate::Features::VIEWS`]: their clocks, and the time to live of the next run.
    Timing(Timing),
    /// Client to a node that has sent [`Timing::Expires`]: messages have expired before the application took them.
    Expired {
        /// Their run's [`crate::deliver::DeliverHeader::ack`], which then needs no [`Control::DeliverAck`], or 0.
        token: u64,
        /// How many.
        messages: u32,
    },
    /// Client to a node with [`crate::Features::VIEWS`]: like [`Control::Announce`], and views of presence show
    /// the client's login.
    AnnounceWithLogin(Announce),
    /// Client to a node with [`crate::Features::VIEWS`]: starts a [live view](crate::view).
    OpenView {
        /// The view's number. A client does not reuse it soon, because events of a closed view may still arrive.
        view: u32,
        /// What it shows.
        source: ViewSource,
    },
    /// Client to node: ends a view. Not answered.
    CloseView {
        /// The client's number for it.
        view: u32,
    },
    /// Node to client: the next events of a view.
    ViewEvents {
        /// The client's number for it.
        view: u32,
        /// In order.
        events: Vec<ViewEvent>,
    },
    /// Node to client: the node has ended or refused a view. After [`Refusal::Unavailable`], the client opens it again.
    ViewEnded {
        /// The client's number for it.
        view: u32,
        /// The reason.
        refusal: Refusal,
    },
    /// Node to a client with [`crate::Features::RELEASE_0_1_7`]: its login has the quota `rate`, so the answer to an
    /// announcement may come late. The client should await that answer before it updates the same lease.
    LeasesPaced,
    /// Node to a client with [`crate::Features::RELEASE_0_1_7`], before the [`Control::PublishResult`] of a run: some
    /// nodes with subscribers cannot be reached.
    Unreachable {
        /// First sequence number of the run.
        first_seq: u64,
        /// How many such nodes had a matching subscriber.
        nodes: u32,
    },
    /// Client to a node with [`crate::Features::RELEASE_0_1_7`]: describes the announcement or procedure in the next
    /// frame. Not answered.
    LeaseVersion {
        /// Greater than 0, and than every version that the client has sent before, for any lease and on any link.
        version: u64,
        /// The time since the application has announced or updated it, in milliseconds.
        age_ms: u64,
    },
    /// Client to a node with [`crate::Features::RELEASE_0_1_7`], after it has asked for its leases on a new link: its
    /// leases of earlier links end on every node. Not answered, and only the first on a link counts.
    Reconnected {
        /// At least the last [`Control::LeaseVersion`] of the earlier links, and less than the first of this link.
        version: u64,
    },
    /// Node to a client with [`crate::Features::RELEASE_0_2_0`], just before a [`Control::Pong`]: some messages before
    /// that ping are still on their way into a stream, or into the file of retained values.
    Storing {
        /// The nonce of the ping.
        nonce: u64,
    },
    /// Node to client, after [`Control::Storing`]: all messages before this ping are stored, or were named in a
    /// [`Control::NotStored`]. That also answers the pings with a lower nonce.
    Stored {
        /// The nonce of the ping.
        nonce: u64,
    },
    /// Node to a client with [`crate::Features::RELEASE_0_2_0`]: a message was delivered, but was not stored or retained,
    /// and no result says so. Further such messages before the next ping may go unnamed.
    NotStored {
        /// Its topic.
        topic: String,
        /// Why.
        refusal: crate::RefusedRun,
    },
    /// Node to a client with [`crate::Features::RELEASE_0_2_0`]: subscribers with the policy `block` are behind, so
    /// publishes on these patterns should wait. It replaces the earlier list, and ends with the link.
    Paused {
        /// At most [`Control::MAX_PAUSED`]. An empty list lets all publishes go on.
        patterns: Vec<String>,
    },
    /// Node to a client with [`crate::Features::RELEASE_0_3_0`]: the subscribers of a [paused](Control::Paused) pattern
    /// have made progress, so the client may publish a little more on it. The credit ends with the pause.
    PauseCredit {
        /// One of the paused patterns.
        pattern: String,
        /// Entry bytes, which add to the earlier ones. One message may overdraw them.
        bytes: u64,
    },
    /// Client to a node with [`crate::Features::RELEASE_0_3_0`]: under the policy `latest`, the client has replaced
    /// unread messages with newer ones.
    Replaced {
        /// The token of their run, which this settles, or 0.
        token: u64,
        /// How many.
        messages: u32,
    },
}

impl Control {
    /// The most patterns in [`Control::Paused`].
    pub const MAX_PAUSED: usize = 64;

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

    /// The frames for these events of a view. They are small, so that they do not hold up a thin link.
    pub fn view_events(view: u32, events: Vec<ViewEvent>) -> Vec<Self> {
        let mut frames = Vec::new();
        let mut bytes = 0;
        for event in events {
            let len = codec::encoded_len(&event);
            match frames.last_mut() {
                Some(Self::ViewEvents { events, .. }) if bytes < MAX_PART => {
                    events.push(event);
                    bytes += len;
                }
                _ => {
                    frames.push(Self::ViewEvents { view, events: vec![event] });
                    bytes = len;
                }
            }
        }
        frames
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
            // Only a plain WebSocket admits such a hello, as one for the node's own realm.
            Self::Hello(hello) if hello.realm.is_empty() => crate::check_name(&hello.name),
            Self::Hello(hello) => hello.validate(),
            Self::Subscribe(subscribe) | Self::Resume { subscribe, .. } | Self::SubscribeEvery { subscribe, .. } => {
                subscribe.validate()
            }
            Self::Announce(announce) | Self::AnnounceWithLogin(announce) => announce.validate(),
            Self::OpenView { source, .. } => source.validate(),
            Self::ViewEvents { events, .. } => events.iter().try_for_each(ViewEvent::validate),
            Self::Serve(serve) => serve.validate(),
            Self::Lookup { name, .. } | Self::ServiceChanged { name, .. } => check_service(name),
            Self::LookupResult { outcome: LookupOutcome::Found(instances), .. }
            | Self::LookupReported { report: LookupReport { outcome: LookupOutcome::Found(instances), .. }, .. } => {
                instances.iter().try_for_each(ServiceInstance::validate)
            }
            Self::ListServices { after, .. } => after.as_deref().map_or(Ok(()), check_service),
            Self::ServicePage { services, .. } => services.iter().try_for_each(|row| check_service(&row.name)),
            Self::FindServices { question, .. } => check_question(question),
            Self::ServicesFound { outcome: Ok(found), .. } => FoundRow::validate_all(&found.rows, MAX_FOUND),
            Self::WatchServices { prefix, .. } => check_prefix(prefix),
            Self::PublishDenied { topic, .. } | Self::NotStored { topic, .. } => crate::label::check_topic(topic),
            Self::Paused { patterns } => check_paused(patterns),
            Self::PauseCredit { pattern, .. } => crate::label::check_topic(pattern),
            Self::Nodes(nodes) => NodeAddresses::validate_all(nodes),
            _ => Ok(()),
        }
    }
}

pub(crate) fn check_paused(patterns: &[String]) -> Result<(), DecodeError> {
    DecodeError::check_count("paused patterns", patterns.len(), Control::MAX_PAUSED)?;
    patterns.iter().try_for_each(|pattern| crate::label::check_topic(pattern))
}
