//! What a peer supports beyond the first version of the protocol.

use serde::{Deserialize, Serialize};

use crate::bits::bit_set;

/// Optional protocol features. Unknown bits are ignored, so that old and new versions interoperate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Features(pub u64);

impl Features {
    /// Can read runs packed by lz4.
    pub const LZ4: Self = Self(1);

    /// The client understands [`crate::Control::Limit`].
    pub const LIMITS: Self = Self(2);

    /// The client returns delivery credit only for messages that the application has consumed. Before it sends
    /// [`crate::Control::Unsubscribe`], it returns the credit for all of those. So the node knows which messages a queue group
    /// member has not consumed, and can give them to another member.
    pub const TAKEN: Self = Self(4);

    /// Supports [`crate::Control::Resume`].
    pub const RESUMES: Self = Self(8);

    /// A client that knows [`crate::RefusedRun::Denied`] and [`crate::Control::PublishDenied`], or a node that can enforce an access
    /// list.
    pub const ACCESS: Self = Self(1 << 4);

    /// The client asks for [`crate::Control::NodeProof`]. It is not among [`Features::OURS`], because only a client that knows
    /// the realm's key can check the proof.
    pub const CERTIFICATE: Self = Self(1 << 5);

    /// The client has a password or token, and asks for [`crate::Control::LoginWanted`]. Not among [`Features::OURS`].
    pub const LOGIN: Self = Self(1 << 28);

    /// Supports [`crate::Control::TokenExpires`] and [`crate::Control::RenewToken`].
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

    /// Reads a count of 0 in [`crate::Control::Lagged`] or [`crate::MeshControl::MissedBy`] as a gap of unknown size.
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

    /// A node that accepts [`crate::Role::Channel`].
    pub const CHANNELS: Self = Self(1 << 18);

    /// A node that replicates retained values.
    pub const RETAINED: Self = Self(1 << 19);

    /// A node that knows [`crate::forward::ForwardHeader::hops`].
    pub const HOPS: Self = Self(1 << 20);

    /// A node that knows [`crate::MeshControl::Behind`].
    pub const BEHIND: Self = Self(1 << 24);

    /// A node that requeues dead letters itself. A client that knows [`crate::RefusedRun::RetainedQuota`] and
    /// [`crate::RefusedRun::RateQuota`].
    pub const RIGHTS: Self = Self(1 << 26);

    /// A node that knows [`crate::MeshControl::Overlooked`].
    pub const OVERLOOKED: Self = Self(1 << 27);

    /// A node that writes its clients' plain publishes to their streams, and knows [`crate::forward::Flags::STORED`].
    /// A client that knows [`crate::RefusedRun::StoreUnavailable`].
    pub const PLAIN_WRITES: Self = Self(1 << 25);

    /// Mixed runs: the topic field of a publish, deliver or forward frame may list a topic for each message.
    pub const MIXED_RUNS: Self = Self(1 << 32);

    /// A node that accepts a mixed run in any forward frame that asks for no result, and of any size.
    pub const MIXED_FORWARDS: Self = Self(1 << 59);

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

    /// The additions of release 0.1.5, which share this bit: [`crate::stream::Request::OwnedSchedules`], writes that
    /// carry a [`crate::stream::ScheduleOwner`], [`crate::Control::LookupReported`], the question which providers'
    /// nodes are unreachable, [`crate::Control::WatchNodes`], [`crate::call::Notice`] and [`crate::call::Flags::MOVABLE`].
    pub const RELEASE_0_1_5: Self = Self(1 << 60);

    /// All that release 0.1.6 adds between nodes, such as [`crate::piece`].
    pub const NODES_0_1_6: Self = Self(1 << 61);

    /// All that release 0.1.6 adds between a client and its node, such as [`crate::publish::Flags::with_priority`].
    pub const CLIENTS_0_1_6: Self = Self(1 << 62);

    /// All that release 0.1.7 adds, for clients and between nodes, such as a [long time to live](crate::ttl).
    pub const RELEASE_0_1_7: Self = Self(1 << 63);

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
        .with(Self::RELEASE_0_1_5)
        .with(Self::NODES_0_1_6)
        .with(Self::CLIENTS_0_1_6)
        .with(Self::RELEASE_0_1_7)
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
        .with(Self::MIXED_FORWARDS)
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
