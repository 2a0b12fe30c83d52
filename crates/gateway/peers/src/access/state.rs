//! The node's copy of the list, and what happens when it changes.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use sinew_access::report::AccessError;
use sinew_access::request::Introduction;
use sinew_access::{Access, Certificate, JoinFile, NodeAdmission, Realm, Refusal, Spread, Version};
use sinew_admission::denials::now;
use sinew_admission::message::{CHANNEL, failed};
use sinew_admission::nodes::certify;
use sinew_admission::{AccessClient, AccessControl, AccessStore, KnownNode};
use sinew_link::{Address, Dialer};
use sinew_membership::Tag;
use sinew_observe::Counter;
use sinew_wire::{Control, PeerId};
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use crate::gateway::Gateway;
use crate::mesh::Mesh;

/// The parts of a node that its [`AccessService`](crate::AccessService) needs.
#[derive(Debug)]
pub struct AccessParts {
    /// The node's name.
    pub name: String,
    /// Whether the node was started with `--open`.
    pub started_open: bool,
    /// Whether it was started with an invite. Otherwise it has admitted all who could reach it.
    pub started_invited: bool,
    /// Whether the node's key ends with its process.
    pub unsaved_key: bool,
    /// Whether the node admits logins by a list that is not confirmed.
    pub trusts_join_file: bool,
    /// Whether the overlay looks for other nodes by itself.
    pub searches: bool,
    /// The client listeners, with their real ports.
    pub listeners: Vec<Address>,
    /// Hosts to contact in addition to those in the invite.
    pub contacts: Vec<String>,
    /// Provides the [`AccessControl`], the clients and the mesh.
    pub gateway: Gateway,
    /// Dials with the node's identity.
    pub dialer: Dialer,
    /// Where the list is kept.
    pub store: Arc<dyn AccessStore>,
    /// The node waits for a restore on another node. It admits no login until it has met a member with a replica,
    /// because only that member knows how new the list must be.
    pub awaits_backup: bool,
}

/// What the node has derived from its invite.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) realm: Realm,
    pub(super) certificate: Certificate,
    pub(super) addresses: Vec<String>,
}

/// The latest failure of each kind, for the health check.
#[derive(Debug, Default)]
pub(super) struct Problems {
    pub(super) join: Option<String>,
    pub(super) load: Option<String>,
    pub(super) save: Option<String>,
}

/// The versions that the list had when backups were made, from which the store is now restored.
#[derive(Debug, Clone, Copy)]
struct Backups {
    own: Version,
    of_members: Version,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) parts: AccessParts,
    pub(super) node: PeerId,
    pub(super) control: AccessControl,
    pub(super) mesh: Option<Mesh>,
    pub(super) joined: ArcSwapOption<Joined>,
    /// Held while a change is verified and applied, so that changes take effect in order.
    pub(super) spread: Arc<tokio::sync::Mutex<Option<Spread>>>,
    /// Signals that `spread` may have messages to send.
    pub(super) poll_due: Notify,
    /// Signals that a change has been applied to clients and to the table of nodes.
    pub(super) applied: watch::Sender<()>,
    /// The generation of the last state that the node has tried to store.
    pub(super) saved: watch::Sender<u64>,
    /// The head of the last list that it has stored successfully.
    pub(super) saved_head: Mutex<Option<String>>,
    /// Nodes that were just shut out, and may not know it yet.
    pub(super) expelled: Mutex<Vec<KnownNode>>,
    pub(super) problems: Mutex<Problems>,
    backups: Mutex<Backups>,
    confirmed: AtomicBool,
    /// Clients that were disconnected under the current list, and under all lists.
    pub(super) closed: AtomicU64,
    pub(super) closed_total: Counter,
}

/// Runs work that may take long: disk access, or verifying and applying a large list.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, AccessError> {
    tokio::task::spawn_blocking(work).await.map_err(failed)
}

/// Says why `node` was expelled, and how it can return.
fn expulsion(access: &Access, node: PeerId) -> &'static str {
    if access.is_revoked(node) {
        "this node was expelled and its key is revoked; to return, stop it, delete its key (the file `identity` in its \
         data directory), and join with a new invite: sinew invite"
    } else {
        "this node was expelled because its invite is revoked; it needs a new one: sinew invite, or for a \
         device: sinew invite NAME --device"
    }
}

impl State {
    pub(super) fn new(parts: AccessParts) -> Arc<Self> {
        Arc::new(Self {
            node: parts.dialer.peer_id(),
            control: parts.gateway.config().access.clone(),
            mesh: parts.gateway.services().mesh,
            joined: ArcSwapOption::empty(),
            spread: Arc::default(),
            poll_due: Notify::new(),
            applied: watch::Sender::default(),
            saved: watch::Sender::default(),
            saved_head: Mutex::default(),
            expelled: Mutex::default(),
            problems: Mutex::default(),
            backups: Mutex::new(Backups {
                own: Version::default(),
                of_members: if parts.awaits_backup { Version::UNKNOWN } else { Version::default() },
            }),
            confirmed: AtomicBool::new(true),
            closed: AtomicU64::new(0),
            closed_total: Counter::default(),
            parts,
        })
    }

    pub(super) fn access(&self) -> Arc<Access> {
        self.control.shared().load()
    }

    pub(super) fn joined(&self) -> Result<Arc<Joined>, AccessError> {
        self.joined.load_full().ok_or(AccessError::NotJoined)
    }

    /// Takes an invite, the first one or a replacement. Blocks.
    pub(super) fn join(&self, file: JoinFile) -> Result<(), String> {
        let (realm, serves) = (file.invite.realm().clone(), &self.parts.gateway.config().realm);
        if realm.name() != serves || self.joined().is_ok_and(|joined| joined.realm != realm) {
            return Err(format!(
                "the invite is for realm {}, but the running node serves another: restart it",
                realm.name()
            ));
        }
        let certificate = certify(&file.invite, &self.parts.name, self.node);
        self.set_tag(Tag::Certificate, certificate.to_string());
        if self.parts.unsaved_key {
            self.mesh.iter().for_each(|mesh| mesh.set_flag(Tag::UnsavedKey, true));
        }

        let mut spread = self.spread.blocking_lock();
        let spread = spread.get_or_insert_with(|| self.restore(&file));
        // After damage, the list in the join file may lack revocations that this node knew.
        if let Some((head, list)) = file.list.as_ref().filter(|_| self.problems.lock().load.is_none()) {
            spread.offer(head, list).map_err(|error| error.to_string())?;
        }
        self.joined.store(Some(Arc::new(Joined { realm, certificate, addresses: file.invite.addresses().to_vec() })));
        self.apply(spread.access());
        self.control.invitation.note_invite();
        self.control.nodes.has_invite.store(true, Relaxed);
        Ok(())
    }

    fn restore(&self, JoinFile { invite, .. }: &JoinFile) -> Spread {
        let stored = self.parts.store.load(invite.realm());
        let mut spread = Spread::new(self.node, invite.realm().clone(), stored.version.max(invite.version()));
        self.control.nodes.restore(stored.nodes);
        self.require_own_backup(stored.of_backup);
        if stored.unconfirmed {
            self.confirmed.store(false, Release);
            self.mesh.iter().for_each(|mesh| mesh.set_flag(Tag::Unconfirmed, true));
        }

        let carried = spread.restore(&stored.carried.iter().map(String::as_str).collect::<Vec<_>>());
        let damage = stored.damage.or_else(|| {
            let restored =
                carried.and_then(|()| stored.list.map(|(head, list)| spread.offer(&head, &list)).transpose());
            restored.err().map(|error| error.to_string())
        });
        if let Some(damage) = &damage {
            warn!(damage, "the stored access list is unusable: nobody is admitted until a valid list arrives");
        }
        self.problems.lock().load = damage;
        spread
    }

    /// Runs `change`, and applies the list if that has changed it. Once started, this completes even if cancelled.
    pub(super) async fn update<T: Send + 'static>(
        self: &Arc<Self>,
        change: impl FnOnce(&mut Spread) -> Result<T, sinew_access::Error> + Send + 'static,
    ) -> Result<T, AccessError> {
        let (state, mut spread) = (Arc::clone(self), Arc::clone(&self.spread).lock_owned().await);
        blocking(move || {
            let spread = spread.as_mut().ok_or(AccessError::NotJoined)?;
            let generation = spread.generation();
            let result = change(spread);
            if spread.generation() != generation {
                state.apply(spread.access());
            }
            state.poll_due.notify_one();
            result.map_err(failed)
        })
        .await?
    }

    /// The update for an admitted peer's request.
    pub(super) async fn answer_request(self: &Arc<Self>, peer: PeerId, request: String) -> Result<String, AccessError> {
        self.update(move |spread| spread.receive(peer, &request)).await?.ok_or_else(|| failed("not a request"))
    }

    /// Takes the answer to a [request](Self::request). Its sender need not be admitted, because the list is signed.
    pub(super) async fn take_update(self: &Arc<Self>, peer: PeerId, update: String) -> Result<(), AccessError> {
        if !update.starts_with("update ") {
            return Err(failed("not an update"));
        }
        self.update(move |spread| spread.receive(peer, &update)).await.map(drop)
    }

    /// Takes the proof that this node is revoked, and returns the refusal that it stands for.
    pub(super) async fn take_revocation(self: &Arc<Self>, proof: String) -> AccessError {
        match self.update(move |spread| spread.restore(&[&proof]).map(|()| spread.access().clone())).await {
            Ok(access) => AccessError::Denied(expulsion(&access, self.node).to_owned()),
            Err(error) => error,
        }
    }

    /// Whether a member or the operator has confirmed the list, and no restart can have taken a revocation out of it.
    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmed.load(Acquire)
    }

    /// Call it when this node has all that the operator knows, or a member whose own list [is confirmed](Self::is_confirmed).
    pub(super) async fn confirm(self: &Arc<Self>) {
        if self.is_confirmed() {
            return;
        }

        let state = Arc::clone(self);
        let confirming = self.update(move |spread| {
            state.confirmed.store(true, Release);
            state.mesh.iter().for_each(|mesh| mesh.set_flag(Tag::Unconfirmed, false));
            state.apply(spread.access());
            Ok(())
        });
        let _shutting_down = confirming.await;
    }

    /// Whether this is the current realm key or the recovery key.
    pub(super) fn is_operator(&self, key: PeerId) -> bool {
        self.joined().is_ok_and(|joined| joined.realm.root() == key)
            || self.access().signed().is_some_and(|signed| signed.head().signer() == key)
    }

    /// The tag stays when this node has a list that is new enough, because a member may get that list later.
    fn require_own_backup(&self, version: Version) {
        self.backups.lock().own = version;
        if version != Version::default() {
            self.set_tag(Tag::Backup, format!("{}.{}", version.signer, version.list));
        }
    }

    /// Takes the newest version that a member's backup requires. Blocks.
    pub(super) fn hear_of_backup(&self, version: Version) {
        let spread = self.spread.blocking_lock();
        let before = std::mem::replace(&mut self.backups.lock().of_members, version);

        let Some(access) = spread.as_ref().map(Spread::access) else { return };
        if access.signed().is_some_and(|signed| signed.head().version() < before.max(version)) {
            self.apply(access);
        }
    }

    /// Adds the version that restored backups require.
    fn with_backups(&self, access: &Access) -> Access {
        let Backups { own, of_members } = *self.backups.lock();
        access.clone().requiring(own.max(of_members))
    }

    /// The message that asks another node for everything this one lacks.
    pub(super) async fn request(&self) -> Result<String, AccessError> {
        self.spread.lock().await.as_ref().map(Spread::request).ok_or(AccessError::NotJoined)
    }

    fn apply(&self, access: &Access) {
        // Until its first list arrives, a node stays as it is: closed if it joined before it started.
        let (Some(signed), Ok(joined)) = (access.signed(), self.joined()) else { return };
        let proof = self.prove(access, &joined.certificate);
        let is_expelled = proof == Err(Refusal::Revoked);
        if let Err(refusal) = &proof {
            let reason = if is_expelled { expulsion(access, self.node).to_owned() } else { refusal.to_string() };
            warn!(reason, "the access list does not admit this node");
        }
        if let Some(until) = access.node_unconfirmed_until(self.node, &joined.certificate) {
            warn!(%until, "clients refuse this node once its invite expires, unless the operator runs: sinew realm confirm");
        }
        *self.control.proof.lock() = proof;
        let enforced = self.with_backups(access);
        // An open list admits nobody whom such a node would not, so securing a realm in place interrupts no client.
        let stays_open = (self.parts.started_open || !self.parts.started_invited) && access.is_open(now());
        let is_trusted = self.is_confirmed() || self.parts.trusts_join_file || stays_open;
        let enforced = if is_trusted { enforced } else { enforced.unconfirmed() };
        self.control.shared().replace(if is_expelled { enforced.expelled() } else { enforced });
        self.set_tag(Tag::Realm, joined.realm.root().to_string());
        self.problems.lock().load = None;
        self.closed.store(0, Relaxed);
        self.control.denials.remove_allowed(access);
        self.readmit();
        let (version, note, closed) = (signed.list().version(), signed.head().note(), self.closed.load(Relaxed));
        info!(version, by = note.author, action = note.action, closed, "access list applied");
    }

    /// Admits all nodes and clients again. Blocks.
    pub(super) fn readmit(&self) {
        let expelled = self.control.nodes.readmit_all();
        self.expelled.lock().extend(expelled);
        let changed = self.control.clients.readmit_all();
        let closed = changed.iter().filter(|client| client.permit.permissions().refusal().is_some()).count() as u64;
        self.closed.fetch_add(closed, Relaxed);
        self.closed_total.inc_by(closed);
        self.parts.gateway.access_changed();
        changed.iter().for_each(|client| client.changed.notify_waiters());
        self.applied.send_replace(());
    }

    fn prove(&self, access: &Access, certificate: &Certificate) -> Result<Control, Refusal> {
        let signed = access.signed().ok_or(Refusal::NoList)?;
        let proof = match access.admit_node(self.node, Some(certificate), true, now())? {
            NodeAdmission::Line(line) => signed.prove(line),
            NodeAdmission::Tolerated(refusal) => return Err(refusal),
            NodeAdmission::Unrestricted => None,
        };
        let certificate = signed.list().by_key(self.node).is_none().then(|| certificate.to_string());
        Ok(Control::NodeProof { proof: proof.ok_or(Refusal::NoList)?.to_string(), certificate })
    }

    fn set_tag(&self, tag: Tag, value: String) {
        if let Some(mesh) = &self.mesh {
            mesh.set_tag(tag, Some(value));
        }
    }

    /// Why the node is not ready, if access control is the cause.
    pub(super) fn problem(&self) -> Option<String> {
        let (access, problems) = (self.access(), self.problems.lock());
        // A node that joins while it runs keeps serving until its first list arrives.
        if access.is_unrestricted() || problems.join.is_some() {
            return problems.join.clone();
        }
        if access.signed().is_none() {
            let with_others = self.control.invitation.problem();
            let causes: String = problems.load.iter().chain(&with_others).map(|cause| format!("; {cause}")).collect();
            return Some(format!("{} from another node or the operator (sinew realm){causes}", Refusal::NoList));
        }
        match &*self.control.proof.lock() {
            Err(Refusal::Revoked) => Some(expulsion(&access, self.node).to_owned()),
            Err(refusal) if !access.is_open(now()) => {
                Some(format!("the access list does not admit this node: {refusal}"))
            }
            _ if access.required() == Version::UNKNOWN => Some(Refusal::AwaitsBackup.to_string()),
            _ if access.is_older_than_backup() => Some(format!(
                "the access list is older than the restored backup, which needs version {}, so clients are refused; run \
                 where the realm key is: sinew realm",
                access.required().list
            )),
            _ if access.withholds_logins() => Some(Refusal::ListUnconfirmed.to_string()),
            _ => problems.save.clone(),
        }
    }

    /// The Unix time from which clients refuse this node, unless it gets a line of its own.
    pub(super) fn unconfirmed_until(&self) -> Option<u64> {
        Some(self.access().node_unconfirmed_until(self.node, &self.joined().ok()?.certificate)?.unix())
    }

    /// Opens the access channel to a member.
    pub(super) async fn connect(&self, member: PeerId) -> Result<AccessClient, AccessError> {
        let mesh = self.mesh.as_ref().ok_or_else(|| failed("this node has no mesh"))?;
        mesh.open_channel(member, CHANNEL).await.map(AccessClient).map_err(failed)
    }

    pub(super) fn introduction(&self, sync: String) -> Result<Introduction, AccessError> {
        let mesh = self.mesh.iter().flat_map(|mesh| mesh.overlay().listen_addresses()).collect();
        Ok(Introduction { certificate: self.joined()?.certificate.clone(), mesh, sync })
    }

    /// Admits a node that has introduced itself, so that the overlay can connect to it.
    pub(super) fn admit_node(&self, key: PeerId, certificate: Certificate) -> Result<(), Refusal> {
        // The nodes of the last run are not checked until there is a list.
        self.access().signed().ok_or(Refusal::NoList)?;

        // An introduction may end after the node's goodbye. Only a new record shows that a retired node has returned.
        let is_forgotten = self.control.nodes.is_forgotten(key);
        let node = KnownNode::new(key, certificate.name.to_string(), Some(certificate));
        self.control.nodes.admit(KnownNode { is_forgotten, ..node })
    }

    /// The proof that a node's key or invite is revoked.
    pub(super) fn prove_revoked(&self, key: PeerId, certificate: Option<&Certificate>) -> Option<String> {
        let access = self.access();
        access.prove_revoked(key).or_else(|| access.prove_revoked(certificate?.issuer)).map(|proof| proof.to_string())
    }
}
