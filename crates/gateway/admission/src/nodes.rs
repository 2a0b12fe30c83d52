//! Decides which nodes may connect to the overlay and become members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sinew_access::{Access, Certificate, Entry, Invite, MAX_NODES, Name, NodeAdmission, Refusal, SharedAccess};
use sinew_membership::{NodeInfo, RecordFilter, Tag, Trait, tags};
use sinew_observe::Counter;
use sinew_overlay::{Introduction, PeerFilter};
use sinew_wire::{PeerId, TooOld};
use tokio::sync::mpsc;
use tracing::warn;

use crate::denials::{Denial, Denials, JOIN, Source, now};
use crate::store::KnownNode;

/// Introductions that wait for the service, which starts after the overlay. Further ones are dropped and counted.
const INTRODUCTIONS: usize = 64;

/// When the table is full, the node that was seen longest ago is dropped.
const MAX_KNOWN: usize = 2 * MAX_NODES;

/// How long a node with a lasting invite is remembered after the membership has stopped looking for it. Later it has to
/// show its certificate again.
const REMEMBERED: Duration = Duration::from_secs(900);

/// The most nodes that the log names as too old in one run. Further ones are only counted.
const MAX_OUTDATED: usize = 1_024;

/// The filter of the overlay and of the membership.
#[derive(Debug)]
pub struct NodeGate {
    access: SharedAccess,
    denials: Arc<Denials>,
    /// Nodes that the current list admits, and when each was last seen.
    known: Mutex<BTreeMap<PeerId, (KnownNode, Instant)>>,
    /// The nodes that the log has named as too old.
    outdated: Mutex<BTreeSet<PeerId>>,
    /// Overlay connections and dials that were refused.
    pub refused: Counter,
    /// Whether this node has a certificate to introduce itself with.
    pub has_invite: AtomicBool,
    introductions: mpsc::Sender<Introduction>,
    arrivals: Mutex<Option<mpsc::Receiver<Introduction>>>,
    dropped: Counter,
}

impl NodeGate {
    pub(crate) fn new(access: SharedAccess, denials: Arc<Denials>, dropped: Counter) -> Arc<Self> {
        let (introductions, arrivals) = mpsc::channel(INTRODUCTIONS);
        Arc::new(Self {
            has_invite: AtomicBool::new(!access.load().is_unrestricted()),
            access,
            denials,
            known: Mutex::default(),
            outdated: Mutex::default(),
            refused: Counter::default(),
            introductions,
            arrivals: Mutex::new(Some(arrivals)),
            dropped,
        })
    }

    /// The introductions on new connections of the overlay. Only the first call gets them.
    pub fn take_introductions(&self) -> Option<mpsc::Receiver<Introduction>> {
        self.arrivals.lock().take()
    }

    /// Admits a node by its line or certificate, as if the list were not open, and remembers it.
    pub fn admit(&self, mut node: KnownNode) -> Result<(), Refusal> {
        // The list is read under the lock, so that `readmit_all` cannot miss this node.
        let mut known = self.known.lock();
        let before = known.get(&node.key).map(|(before, _)| before);
        if before.is_none_or(|before| before.certificate != node.certificate) {
            let issuer = |node: &KnownNode| node.certificate.as_ref().map(|certificate| certificate.issuer);
            check(&self.access.load(), &node, before.is_some_and(|before| issuer(before) == issuer(&node)))?;
        }
        if let Some(before) = before.filter(|_| node.addresses.is_empty()) {
            node.addresses.clone_from(&before.addresses);
        }
        node.unsaved_key |= before.is_some_and(|before| before.unsaved_key);
        known.insert(node.key, (node, Instant::now()));
        if known.len() > MAX_KNOWN
            && let Some(oldest) = known.values().min_by_key(|(_, seen)| *seen).map(|(node, _)| node.key)
        {
            known.remove(&oldest);
        }
        Ok(())
    }

    /// Whether a line or a known certificate admits the node. Only such nodes may read the list.
    pub fn is_listed(&self, key: PeerId) -> bool {
        match self.access.load().admit_node(key, None, false, now()) {
            Ok(NodeAdmission::Line(_)) => true,
            Ok(NodeAdmission::Unrestricted) | Err(Refusal::NoList | Refusal::Revoked) => false,
            _ => self.known.lock().contains_key(&key),
        }
    }

    /// Takes the stored nodes. They are checked when a list is applied.
    pub fn restore(&self, nodes: Vec<KnownNode>) {
        self.known.lock().extend(nodes.into_iter().take(MAX_KNOWN).map(|node| (node.key, (node, Instant::now()))));
    }

    /// Removes and returns the nodes that the list no longer admits.
    pub fn readmit_all(&self) -> Vec<KnownNode> {
        let (mut refused, access) = (self.known(), self.access.load());
        refused.retain(|node| access.signed().is_some() && check(&access, node, true).is_err());
        let mut known = self.known.lock();
        refused.iter().for_each(|node| _ = known.remove(&node.key));
        refused
    }

    /// Drops the [transient](Self::is_transient) nodes that have not been members for a while and cannot return, or are
    /// not expected to.
    pub fn forget_absent(&self, is_member: impl Fn(PeerId) -> bool) {
        self.known.lock().retain(|key, (node, seen)| {
            if is_member(*key) {
                *seen = Instant::now();
            }
            seen.elapsed() < REMEMBERED || is_expected(node) || !self.is_transient(node)
        });
    }

    /// The nodes that a change of the list may be expected to reach, by their own names and those of their lines. The
    /// forgotten ones are included, because an operator repeats `sinew forget` for a member that has missed it.
    pub fn forgettable(&self) -> Vec<(PeerId, String)> {
        let known = self.known.lock();
        let mut nodes: Vec<_> = known.values().map(|(node, _)| (node.key, node.name.clone())).collect();

        let access = self.access.load();
        for (_, entry) in access.signed().iter().flat_map(|signed| signed.list().entries()) {
            if let Entry::Node(name, key) = entry {
                nodes.push((*key, name.to_string()));
            }
        }
        nodes
    }

    /// Whether the node has retired or was forgotten.
    pub fn is_forgotten(&self, key: PeerId) -> bool {
        self.known.lock().get(&key).is_some_and(|(node, _)| node.is_forgotten)
    }

    /// Stops expecting a node until its record is admitted again.
    pub fn forget(&self, key: PeerId) {
        let mut known = self.known.lock();
        let access = self.access.load();

        if let Some((node, _)) = known.get_mut(&key) {
            node.is_forgotten = true;
        } else if let Some((_, Entry::Node(name, _))) = access.signed().and_then(|signed| signed.list().by_key(key)) {
            let node = KnownNode { is_forgotten: true, ..KnownNode::new(key, name.to_string(), None) };
            known.insert(key, (node, Instant::now()));
        }
    }

    /// Whether a change that only adds rights need not wait for the node once it has left. Either its key has ended
    /// then, or it has no line and will get none, because its invite does not expire.
    pub fn is_transient(&self, node: &KnownNode) -> bool {
        let access = self.access.load();
        let entry = |key| access.signed()?.list().by_key(key).map(|(_, entry)| entry);
        let invite = node.certificate.as_ref().and_then(|certificate| entry(certificate.issuer));
        node.unsaved_key || (entry(node.key).is_none() && matches!(invite, Some(Entry::Invite(.., None))))
    }

    /// Sorted by key.
    pub fn known(&self) -> Vec<KnownNode> {
        self.known.lock().values().map(|(node, _)| node.clone()).collect()
    }

    /// Whether [`known`](Self::known) would return `nodes`. Does not allocate.
    pub fn knows_exactly(&self, nodes: &[KnownNode]) -> bool {
        self.known.lock().values().map(|(node, _)| node).eq(nodes)
    }

    /// Returns the reason to send to a node that is too old, and logs it once for each node.
    pub fn refuse_outdated(&self, peer: PeerId, name: Option<&str>) -> String {
        let mut outdated = self.outdated.lock();
        let is_new = outdated.len() < MAX_OUTDATED && outdated.insert(peer);
        drop(outdated);

        if is_new {
            warn!(target: crate::LOG_TARGET, peer = %peer.short(), name, "a node is refused, because it is {TooOld}");
        }
        format!("the node {} is {TooOld}", peer.short())
    }

    /// Enters a node's refusal into the table.
    pub fn record(&self, key: PeerId, address: String, refusal: Refusal, enforced: bool) {
        let (source, key, reason) =
            (&Source { protocol: "sinew", address, listener: None }, Some(key), refusal.to_string());
        self.denials.record(Denial { key, source, permissions: None, action: JOIN, subject: "", reason, enforced });
    }
}

/// Whether the node may start again with the list that it has saved.
pub const fn is_expected(node: &KnownNode) -> bool {
    !node.unsaved_key && !node.is_forgotten
}

fn check(access: &Access, node: &KnownNode, known: bool) -> Result<(), Refusal> {
    match access.admit_node(node.key, node.certificate.as_ref(), known, now())? {
        NodeAdmission::Line(_) => Ok(()),
        NodeAdmission::Tolerated(refusal) => Err(refusal),
        NodeAdmission::Unrestricted => Err(Refusal::NoList),
    }
}

/// A node's own certificate. Its name is reduced to what a certificate allows.
pub fn certify(invite: &Invite, name: &str, node: PeerId) -> Certificate {
    let allowed = name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
    let label: String = allowed.take(Name::MAX_BYTES).collect();
    invite.certify(label.parse().or_else(|_| "node".parse()).expect("\"node\" is a valid name"), node, None)
}

/// What a record says about its node.
pub fn describe(info: &NodeInfo) -> KnownNode {
    let (name, rest) = tags::split(info);
    let certificate = Tag::Certificate.of(info).and_then(|text| text.parse().ok());
    let unsaved_key = Tag::UnsavedKey.is_in(info);
    let is_forgotten = Trait::Retired.is_in(info);
    KnownNode {
        key: info.peer,
        name: name.unwrap_or_default(),
        certificate,
        addresses: rest.data,
        unsaved_key,
        is_forgotten,
    }
}

impl PeerFilter for NodeGate {
    fn admits(&self, peer: PeerId) -> bool {
        self.access.load().admit_node(peer, None, false, now()).is_ok() || self.is_listed(peer)
    }

    fn count_refusal(&self) {
        self.refused.inc();
    }

    fn introduces(&self) -> bool {
        self.has_invite.load(Relaxed)
    }

    fn introduce(&self, introduction: Introduction) {
        if self.introductions.try_send(introduction).is_err() {
            self.dropped.inc();
        }
    }
}

impl RecordFilter for NodeGate {
    fn admits(&self, info: &NodeInfo) -> bool {
        let access = self.access.load();
        let Some(signed) = access.signed() else { return access.is_unrestricted() };
        // A node that has left the realm still has its line, but would admit any client.
        let enforces = Tag::Realm.of(info).and_then(|root| root.parse().ok()) == Some(signed.head().realm().root());
        let node = describe(info);
        let address = node.addresses.first().cloned().unwrap_or_default();
        let refusal = match self.admit(node) {
            Ok(()) if enforces => {
                self.denials.remove_node(info.peer);
                return true;
            }
            Ok(()) => Refusal::NotEnforcing,
            Err(refusal) => refusal,
        };
        let tolerated = refusal != Refusal::Revoked && access.is_open(now());
        self.record(info.peer, address, refusal, !tolerated);
        tolerated
    }

    fn readmits(&self, peer: PeerId) -> bool {
        if let Some((_, seen)) = self.known.lock().get_mut(&peer) {
            *seen = Instant::now();
        }

        PeerFilter::admits(self, peer)
    }
}
