//! What a node tells all members about the store. It travels as JSON in a tag of the node's membership record, so that
//! a node without a replica needs no link to know the store's health.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

/// How a log has come into the realm. A later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Standing {
    /// Its node had it before it got its present invite or bootstrap addresses.
    Guest,
    /// Its node's release sends no notices.
    Unknown,
    /// It is on the inviting side.
    Host,
}

/// What decides between two logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) log: u64,
    pub(crate) standing: Standing,
    pub(crate) voters: u8,
}

impl Claim {
    /// The highest rank wins.
    pub(crate) const fn rank(self) -> (Standing, u8, Reverse<u64>) {
        (self.standing, self.voters, Reverse(self.log))
    }
}

/// What is wrong with a replica's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DiskFault {
    Low,
    Full,
    Stalled,
}

/// The log as one replica counts it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Counts {
    /// `None` if no majority can write.
    pub(crate) may_fail: Option<u8>,
    pub(crate) copies: u8,
    /// Replicas that are down, cannot write or have not caught up.
    pub(crate) behind: u8,
    /// Replicas that are wanted, and have no node.
    pub(crate) missing: u8,
    pub(crate) differ: u8,
    /// Streams that refuse messages.
    pub(crate) full: u16,
    pub(crate) format: u8,
    /// A jump of the clock waits for its confirmation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) jump: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Notice {
    #[serde(flatten)]
    pub(crate) claim: Claim,
    /// The log has lost against another one.
    pub(crate) yields: bool,
    /// The log that an operator has last declared lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) lost: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disk: Option<DiskFault>,
    /// Only the leader sends them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) counts: Option<Counts>,
    /// From a node without a replica, while no replica is up: a node that had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_on: Option<String>,
}

impl Notice {
    pub(crate) const fn new(claim: Claim) -> Self {
        Self { claim, yields: false, lost: None, disk: None, counts: None, last_on: None }
    }

    pub(crate) fn tag(&self) -> String {
        serde_json::to_string(self).expect("it has no fallible fields")
    }

    pub(crate) fn from_tag(tag: &str) -> Option<Self> {
        serde_json::from_str(tag).ok()
    }
}

#[test]
fn the_longest_notice_fits_into_a_tag() {
    let claim = Claim { log: u64::MAX, standing: Standing::Guest, voters: 5 };
    let counts = Counts {
        may_fail: None,
        copies: 16,
        behind: 16,
        missing: 16,
        differ: 16,
        full: u16::MAX,
        format: 99,
        jump: true,
    };
    let notice =
        Notice { lost: Some(u64::MAX), disk: Some(DiskFault::Stalled), counts: Some(counts), ..Notice::new(claim) };

    assert!(notice.tag().len() <= 240);
    assert_eq!(Notice::from_tag(&notice.tag()), Some(notice));
}
