//! The answer of `/livez` and `/readyz`.

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The results of the checks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Whether nothing fails.
    pub ok: bool,
    pub failing: Vec<Failing>,
    /// Names of the passing checks.
    pub passing: Vec<Cow<'static, str>>,
    /// All checks, in the order they were added.
    pub checks: Vec<CheckState>,
    #[serde(flatten)]
    pub facts: Facts,
}

/// A check that fails.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failing {
    pub check: Cow<'static, str>,
    pub reason: Cow<'static, str>,
    pub for_seconds: f64,
}

/// One check at one moment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckState {
    pub check: Cow<'static, str>,
    pub ok: bool,
    /// Why it fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'static, str>>,
    /// For how long it has passed, or failed.
    pub for_seconds: f64,
}

/// What a report says besides the checks. A field is left out until a component sets it, and `Some(None)` is null.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alone: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alone_because: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_stores: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_joined: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<Option<Store>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_topics: Option<StoredTopics>,
}

impl Facts {
    /// Why an invited node is alone.
    pub fn not_joined(&self) -> Option<&str> {
        self.not_joined.as_ref()?.as_deref()
    }

    /// `None` in a realm without a store.
    pub fn store(&self) -> Option<&Store> {
        self.store.as_ref()?.as_ref()
    }
}

/// The realm's store, as any node can tell it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Store {
    pub damage: Option<String>,
    pub format: u8,
    pub free_bytes: Option<u64>,
    pub full_disks: Vec<String>,
    pub full_streams: Option<u64>,
    pub has_leader: bool,
    pub low_disks: Vec<String>,
    pub majority_site: Option<MajoritySite>,
    pub may_fail: Option<u8>,
    pub problem: Option<String>,
    pub replicas: Option<u64>,
    pub replicas_behind: Option<u64>,
    pub replicas_differing: Option<u64>,
    pub replicas_missing: Option<u64>,
    pub retired: bool,
    pub second_log_on: Option<String>,
    pub stalled_disks: Vec<String>,
    pub time_unconfirmed: bool,
    pub writable: Option<bool>,
}

/// While this site's uplink is down, the rest of the realm has no store.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MajoritySite {
    /// The names of its nodes with a replica.
    pub nodes: Vec<String>,
    /// How many replicas there are at all sites.
    pub replicas: Option<usize>,
    /// The outer address of its NAT.
    pub router: Option<IpAddr>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredTopics {
    pub needs_expected: bool,
    /// Why the node holds all acknowledgements.
    pub unknown: Option<String>,
}
