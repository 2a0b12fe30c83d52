use serde::{Deserialize, Serialize};

use crate::label::{check_key, check_region, check_service, check_value};
use crate::{DecodeError, Limit, MAX_CONTROL, MAX_METADATA, MAX_METADATA_BYTES, PeerId, Refusal, codec};

/// Announces a service under a lease of the client's choosing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announce {
    /// The lease's number, unique within the client.
    pub lease: u32,
    /// The service: a topic name, at most [`crate::MAX_SERVICE`] bytes.
    pub name: String,
    /// Time to live without a [`crate::Control::Renew`], in milliseconds; 0 for the node's default.
    pub ttl_ms: u64,
    /// Information for callers: at most [`MAX_METADATA`] pairs, with [`MAX_METADATA_BYTES`] in total.
    pub metadata: Vec<(String, String)>,
}

impl Announce {
    /// Checks lengths and control characters. The name's syntax is not checked here: the node answers an invalid name
    /// with a [`Refusal`] and keeps the link open.
    pub fn validate(&self) -> Result<(), DecodeError> {
        check_service(&self.name)?;
        check_metadata(&self.metadata)
    }
}

/// One provider of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceInstance {
    /// The service.
    pub name: String,
    /// The node that the provider is connected to.
    pub node: PeerId,
    /// The providing client.
    pub provider: PeerId,
    /// The provider's instance: [`crate::Hello::instance`].
    pub instance: u64,
    /// As announced.
    pub metadata: Vec<(String, String)>,
    /// The remaining time to live of its lease, in milliseconds.
    pub ttl_ms: u64,
    /// Region label of the node; may be empty.
    pub region: String,
}

impl ServiceInstance {
    /// Whether its texts are within their bounds.
    pub fn validate(&self) -> Result<(), DecodeError> {
        check_service(&self.name)?;
        check_region(&self.region)?;
        check_metadata(&self.metadata)
    }
}

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LookupOutcome {
    /// One or more providers. Build it with [`LookupOutcome::found`], which limits the list to one frame.
    Found(Vec<ServiceInstance>),
    /// The other nodes were asked, and nobody provides it.
    NotFound,
    /// This node does not provide it, and it knows no other node that it could ask.
    NoPeers,
    /// The deadline passed first.
    TimedOut,
    /// The node refused the lookup.
    Refused(Refusal),
}

impl LookupOutcome {
    /// Keeps as many instances as fit into one frame: usually more than fifty, and three with the largest metadata. An
    /// empty list gives [`LookupOutcome::NotFound`].
    pub fn found(mut instances: Vec<ServiceInstance>) -> Self {
        instances.truncate(fitting(&instances));
        if instances.is_empty() { Self::NotFound } else { Self::Found(instances) }
    }
}

/// The result of a lookup, and what it may lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LookupReport {
    /// What was found.
    pub outcome: LookupOutcome,
    /// The nodes whose instances may be missing. The answering node names itself if it has not met its realm.
    pub missing: Vec<PeerId>,
    /// Whether the service has more instances, or more nodes are missing, than one answer holds.
    pub is_cut: bool,
}

impl LookupReport {
    /// No service can have this name. Its lookup names the nodes whose services a listing may lack. A node before
    /// release 0.3.0 refuses it.
    pub const ANY_SERVICE: &str = "$services";

    /// The most nodes that a report names.
    pub const MAX_MISSING: usize = 32;

    /// Keeps as many nodes and instances as fit into one frame.
    pub fn new(mut outcome: LookupOutcome, mut missing: Vec<PeerId>, mut is_cut: bool) -> Self {
        is_cut |= missing.len() > Self::MAX_MISSING;
        missing.truncate(Self::MAX_MISSING);

        if let LookupOutcome::Found(instances) = &mut outcome {
            let fit = fitting_beside(instances, codec::encoded_len(&missing));
            is_cut |= fit < instances.len();
            instances.truncate(fit);
        }
        Self { outcome, missing, is_cut }
    }

    /// The report of a lookup that the node has refused.
    pub const fn refused(refusal: Refusal) -> Self {
        Self { outcome: LookupOutcome::Refused(refusal), missing: Vec::new(), is_cut: false }
    }
}

/// One line of the service listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSummaryRow {
    /// The service.
    pub name: String,
    /// Its providers in the realm.
    pub instances: u32,
    /// Nodes with at least one of them.
    pub nodes: u32,
}

/// How many leading items fit into a control frame, with space left for its other fields.
pub(crate) fn fitting<T: Serialize>(items: &[T]) -> usize {
    fitting_beside(items, 0)
}

/// As [`fitting`], if a long field takes `taken` bytes of the frame.
fn fitting_beside<T: Serialize>(items: &[T], taken: usize) -> usize {
    const OTHER_FIELDS: usize = 64;
    let mut left = (MAX_CONTROL - OTHER_FIELDS).saturating_sub(taken);
    let fits = |item: &&T| {
        let len = codec::encoded_len(*item);
        let fits = len <= left;
        left = left.saturating_sub(len);
        fits
    };
    items.iter().take_while(fits).count()
}

pub(crate) fn check_metadata(metadata: &[(String, String)]) -> Result<(), DecodeError> {
    DecodeError::check_count("metadata pairs", metadata.len(), MAX_METADATA)?;
    let bytes = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > MAX_METADATA_BYTES {
        return Err(DecodeError::too_large(Limit::MetadataBytes, bytes, MAX_METADATA_BYTES));
    }
    metadata.iter().try_for_each(|(key, value)| {
        check_key(key)?;
        check_value(value)
    })
}
