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

    /// Reads a count of 0 in [`crate::Control::Lagged`] or [`crate::MeshControl::MissedBy`] as a gap of unknown size.
    pub const UNCOUNTED_GAPS: Self = Self(1 << 14);

    /// A node that requeues dead letters itself. A client that knows [`crate::RefusedRun::RetainedQuota`] and
    /// [`crate::RefusedRun::RateQuota`].
    pub const RIGHTS: Self = Self(1 << 26);

    /// A node that writes its clients' plain publishes to their streams, and knows [`crate::forward::Flags::STORED`].
    /// A client that knows [`crate::RefusedRun::StoreUnavailable`].
    pub const PLAIN_WRITES: Self = Self(1 << 25);

    /// Mixed runs: the topic field of a publish, deliver or forward frame may list a topic for each message.
    pub const MIXED_RUNS: Self = Self(1 << 32);

    /// Supports [`crate::stream::Replies`].
    pub const REPLIES: Self = Self(1 << 34);

    /// Supports [`crate::stream::Import::SERVER`], [`crate::stream::ImportedState`], and imported messages of any size.
    pub const IMPORTS: Self = Self(1 << 58);

    /// Supports [`crate::Control::LookupReported`], [`crate::Control::WatchNodes`], [`crate::call::Notice`],
    /// [`crate::call::Flags::MOVABLE`] and [`crate::stream::Request::OwnedSchedules`].
    pub const REPORTS: Self = Self(1 << 60);

    /// Supports [live views](crate::view), [`crate::Control::Timing`] and [`crate::publish::Flags::with_priority`].
    pub const VIEWS: Self = Self(1 << 62);

    /// All that release 0.1.7 adds, for clients and between nodes, such as a [long time to live](crate::ttl).
    pub const RELEASE_0_1_7: Self = Self(1 << 63);

    /// All that release 0.2.0 adds, for clients and between nodes: [`crate::call::Request::hides_failures`], a cache
    /// of results that keeps logins apart, [`crate::Control::Storing`], [`crate::Control::Paused`], the
    /// [marks of items](crate::call::DataFlags::mark), [versions and weights](crate::rollout),
    /// [inquiries](crate::call::Inquiry), [`crate::call::GatheredItem::instance`],
    /// [`crate::stream::Request::Latest`], [`crate::stream::Request::Keys`], and format 9 of the log.
    pub const RELEASE_0_2_0: Self = Self(1 << 57);

    /// All that release 0.3.0 adds, for clients and between nodes.
    pub const RELEASE_0_3_0: Self = Self(1 << 56);

    /// The client answers no request that its subscriptions get. Not among [`Features::OURS`].
    pub const WATCHER: Self = Self(1 << 36);

    /// The client reads [arrays](crate::arrays), and gets them as JSON otherwise. Not among [`Features::OURS`]. A node
    /// reads them if it has [`Features::RELEASE_0_3_0`].
    pub const ARRAYS: Self = Self(1 << 37);

    /// The client and its node exchange data frames of [`crate::call::MAX_LARGE_CHUNK`]. Not among [`Features::OURS`]:
    /// the client asks for it, because a node cannot tell whether a WebSocket is a thin link.
    pub const LARGE_PARTS: Self = Self(1 << 38);

    /// Features that every supported node has, so this release does not test them. Older clients do.
    const COMMON: Self = Self(0x2834_680a_e91f_b800);

    /// All features of this version.
    pub const OURS: Self = Self::COMMON
        .with(Self::LZ4)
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
        .with(Self::REPORTS)
        .with(Self::VIEWS)
        .with(Self::RELEASE_0_1_7)
        .with(Self::RELEASE_0_2_0)
        .with(Self::RELEASE_0_3_0)
        .with(Self::REPLIES)
        .with(Self::IMPORTS)
        .with(Self::UNCOUNTED_GAPS)
        .with(Self::LARGE_HEADERS)
        .with(Self::LARGE_PAYLOADS)
        .with(Self::PLAIN_WRITES)
        .with(Self::MIXED_RUNS);

    /// The features that both sides support.
    pub const fn common(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

bit_set!(pub Features);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_feature_of_the_last_release_is_still_announced() {
        assert!(Features::OURS.contains(Features(0xfe35_690f_ef1f_ffdf)));
    }
}
