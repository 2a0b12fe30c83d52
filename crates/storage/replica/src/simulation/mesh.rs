//! Stands in for the mesh. Each node learns of the others, their tags and their interest with delays of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_connection::{Channel, Greeting, clock};
use sinew_link::{Link, LinkConfig, Transport};
use sinew_membership::knowledge::Standing;
use sinew_membership::view::{Addresses, Company, RealmView};
use sinew_pubsub::{NodeInterest, PubSub, Remote};
use sinew_topic::Pattern;
use sinew_wire::PeerId;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::dice::Dice;
use super::trace;
use super::wires::{self, Receiver, Sender, Wires};
use crate::network::{Network, NodeLocation, Peer, PeerPath, Tag};
use crate::serve::Settle;

pub(super) const REALM: &str = "simulation";
const DIAL_TIME: Duration = Duration::from_secs(5);
const SETTLE_TIME: Duration = Duration::from_secs(1);

pub(super) const fn id_of(machine: usize) -> PeerId {
    PeerId::from_public_key([machine as u8; 32])
}

pub(super) const fn machine_of(node: PeerId) -> usize {
    node.public_key()[0] as usize
}

pub(super) fn name_of(machine: usize) -> String {
    format!("n{machine}")
}

/// What all nodes have in common.
#[derive(Debug, Default)]
pub(super) struct Realm {
    pub(super) wires: Arc<Mutex<Wires>>,
    /// The latest process of each machine.
    presences: Mutex<BTreeMap<usize, Presence>>,
    /// Empty for a realm within one network.
    pub(super) locations: Mutex<Vec<NodeLocation>>,
}

impl Realm {
    pub(super) fn set_life(&self, machine: usize, life: Life) {
        self.presences.lock().get_mut(&machine).unwrap().life = life;
    }
}

#[derive(Debug)]
struct Presence {
    life: Life,
    /// The machines whose addresses it has.
    contacts: BTreeSet<usize>,
    record: Arc<Record>,
    /// The version of its record that each other machine has.
    confirmed: BTreeMap<usize, u64>,
    listener: mpsc::Sender<Greeting>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    Silent,
    /// It has said goodbye at this time.
    Left(Duration),
}

#[derive(Debug, Clone, Default)]
struct Record {
    incarnation: u64,
    version: u64,
    tags: Vec<(Tag, String)>,
    interest: BTreeMap<String, NodeInterest>,
}

#[derive(Debug)]
struct Member {
    record: Arc<Record>,
    remote: Arc<Remote>,
    up_since: Option<Instant>,
    /// When it counts as down, unless it is heard again.
    deadline: Option<Instant>,
    /// Closes its channels.
    gone: CancellationToken,
}

/// One node's view.
#[derive(Debug)]
pub(super) struct Mesh {
    realm: Arc<Realm>,
    machine: usize,
    inviters: Vec<usize>,
    pubsub: PubSub,
    dice: Dice,
    members: Mutex<BTreeMap<usize, Member>>,
    changed: watch::Sender<()>,
    view: watch::Sender<Arc<RealmView>>,
}

impl Mesh {
    /// Also returns the links that others open.
    pub(super) fn join(
        realm: Arc<Realm>,
        machine: usize,
        inviters: Vec<usize>,
        mut contacts: BTreeSet<usize>,
        pubsub: PubSub,
        dice: Dice,
    ) -> (Arc<Self>, mpsc::Receiver<Greeting>) {
        let (listener, dialled) = mpsc::channel(1_024);
        let record = Arc::new(Record { incarnation: dice.any(), ..Record::default() });
        contacts.extend(&inviters);
        contacts.insert(machine);

        let presence = Presence { life: Life::Running, contacts, record, confirmed: BTreeMap::new(), listener };
        realm.presences.lock().insert(machine, presence);
        pubsub.set_node(id_of(machine));

        let changed = watch::Sender::default();
        let view = watch::Sender::new(view_of(machine, &inviters, &[]));
        (Arc::new(Self { realm, machine, inviters, pubsub, dice, members: Mutex::default(), changed, view }), dialled)
    }

    /// Never returns.
    pub(super) async fn gossip(self: Arc<Self>, longest_pause_ms: u64) {
        loop {
            sleep(self.dice.millis(1..longest_pause_ms)).await;
            self.announce_interest();

            let machines: Vec<_> = self.realm.presences.lock().keys().copied().collect();
            for other in machines {
                // So news from two nodes can arrive in either order.
                if other != self.machine && !self.dice.one_in(8) {
                    self.listen_to(other);
                }
            }

            let up: Vec<_> = self.met().into_iter().filter(|other| self.is_up(*other)).collect();
            let now = view_of(self.machine, &self.inviters, &up);
            self.view.send_if_modified(|view| std::mem::replace(view, now) != *view);
        }
    }

    fn edit_record(&self, edit: impl FnOnce(&mut Record)) -> u64 {
        let mut presences = self.realm.presences.lock();
        let record = Arc::make_mut(&mut presences.get_mut(&self.machine).unwrap().record);
        edit(record);
        record.version += 1;
        record.version
    }

    fn announce_interest(&self) {
        for (pattern, interest) in self.pubsub.interest().take(usize::MAX) {
            let version = self.edit_record(|record| {
                record.interest.remove(pattern.as_str());
                record.interest.extend(interest.map(|interest| (pattern.to_string(), interest)));
            });
            self.pubsub.interest().published(version);
        }
    }

    fn listen_to(&self, other: usize) {
        let presences = &mut *self.realm.presences.lock();
        let theirs = &presences[&other];
        let has_address = theirs.contacts.contains(&self.machine) || presences[&self.machine].contacts.contains(&other);
        let is_reachable = has_address && !self.realm.wires.lock().are_apart(self.machine, other);

        match theirs.life {
            Life::Running if is_reachable => {
                if self.hear(other, &theirs.record) || theirs.contacts != presences[&self.machine].contacts {
                    let version = theirs.record.version;
                    let contacts = theirs.contacts.clone();
                    presences.get_mut(&self.machine).unwrap().contacts.extend(contacts);
                    presences.get_mut(&other).unwrap().confirmed.insert(self.machine, version);
                }
            }
            Life::Left(at) if is_reachable && trace::now() < at + Duration::from_secs(2) => self.forget(other),
            _ => self.miss(other),
        }
    }

    /// Returns whether that was news.
    fn hear(&self, other: usize, record: &Arc<Record>) -> bool {
        if self.members.lock().get(&other).is_some_and(|member| member.record.incarnation != record.incarnation) {
            self.forget(other);
        }

        let mut members = self.members.lock();
        let member = members.entry(other).or_insert_with(|| {
            let remote = self.pubsub.add_remote(id_of(other));
            Member { record: Arc::default(), remote, up_since: None, deadline: None, gone: CancellationToken::new() }
        });
        member.deadline = None;
        if member.up_since.is_some() && Arc::ptr_eq(&member.record, record) {
            return false;
        }

        let old = std::mem::replace(&mut member.record, Arc::clone(record));
        if member.up_since.is_none() || old.tags != record.tags {
            self.changed.send_replace(());
        }
        if member.up_since.is_none() {
            tracing::debug!(other, "a member is up");
            member.up_since = Some(clock::now());
            self.pubsub.remote_back(&member.remote);
        }

        member.remote.knows(record.version);
        for pattern in old.interest.keys().chain(record.interest.keys()) {
            let interest = record.interest.get(pattern);
            if interest != old.interest.get(pattern) {
                self.pubsub.set_remote_interest(&member.remote, &Pattern::parse(pattern).unwrap(), interest.cloned());
            }
        }
        true
    }

    fn miss(&self, other: usize) {
        let mut members = self.members.lock();
        let Some(member) = members.get_mut(&other).filter(|member| member.up_since.is_some()) else { return };

        if *member.deadline.get_or_insert_with(|| clock::now() + self.dice.millis(4_500..5_600)) <= clock::now() {
            tracing::debug!(other, "a member is down");
            member.up_since = None;
            std::mem::take(&mut member.gone).cancel();
            self.pubsub.remote_away(&member.remote);
            self.changed.send_replace(());
        }
    }

    fn forget(&self, other: usize) {
        if let Some(member) = self.members.lock().remove(&other) {
            tracing::debug!(other, "a member has left");
            member.gone.cancel();
            self.pubsub.remove_remote(&member.remote);
            self.changed.send_replace(());
        }
    }

    /// `None` unless the member is up.
    fn until_gone(&self, other: usize) -> Option<CancellationToken> {
        self.is_up(other).then(|| self.members.lock()[&other].gone.child_token())
    }

    pub(super) fn met(&self) -> Vec<usize> {
        self.members.lock().keys().copied().collect()
    }

    pub(super) fn is_up(&self, other: usize) -> bool {
        self.members.lock().get(&other).is_some_and(|member| member.up_since.is_some())
    }
}

fn view_of(machine: usize, inviters: &[usize], up: &[usize]) -> Arc<RealmView> {
    let (answered, silent): (Vec<_>, Vec<_>) =
        inviters.iter().copied().filter(|inviter| *inviter != machine).partition(|inviter| up.contains(inviter));
    let company = match (up, &silent[..]) {
        ([], []) => Company::Alone,
        ([], _) => Company::Expected,
        _ => Company::Members,
    };

    let addresses = Addresses {
        configured: inviters.iter().copied().map(name_of).collect(),
        count: inviters.len(),
        is_answered: inviters.is_empty() || !answered.is_empty(),
        nodes: answered.into_iter().map(id_of).collect(),
        silent: silent.into_iter().map(name_of).collect(),
        includes_own: inviters.contains(&machine),
        misses_earlier_hosts: false,
    };
    Arc::new(RealmView::new(Standing::Met, company, addresses, false))
}

fn peer(machine: usize, member: &Member) -> Peer {
    Peer { node: id_of(machine), name: name_of(machine), up: member.up_since.is_some() }
}

fn greeting(other: usize, receiver: Receiver, sender: Sender) -> Greeting {
    let link = Link::over(id_of(other), Transport::Memory, name_of(other), receiver, sender, &LinkConfig::default());
    Greeting::new(link, DIAL_TIME)
}

pub(super) async fn accept(
    mesh: Arc<Mesh>,
    mut dialled: mpsc::Receiver<Greeting>,
    acceptor: Arc<dyn Fn(Channel) + Send + Sync>,
) {
    while let Some(mut greeting) = dialled.recv().await {
        let mesh = Arc::clone(&mesh);
        let acceptor = Arc::clone(&acceptor);
        tokio::spawn(async move {
            if greeting.read_hello().await.is_ok()
                && let Some(gone) = mesh.until_gone(machine_of(greeting.peer))
                && let Ok(channel) = Channel::accept(greeting, gone).await
            {
                acceptor(channel);
            }
        });
    }
}

impl Network for Mesh {
    fn open(&self, node: PeerId) -> BoxFuture<'_, Result<Channel, String>> {
        Box::pin(async move {
            let other = machine_of(node);
            let gone = self.until_gone(other).ok_or_else(|| "it is no member".to_owned())?;

            let (sender, their_receiver) = wires::pipe(&self.realm.wires, self.machine, other);
            let (their_sender, receiver) = wires::pipe(&self.realm.wires, other, self.machine);
            let theirs = greeting(self.machine, their_receiver, their_sender);
            // As with QUIC, a dial to a dead process gets no answer.
            let _unanswered = self.realm.presences.lock()[&other].listener.try_send(theirs);

            let opened = Channel::open(greeting(other, receiver, sender), REALM, "log0", gone);
            opened.await.map_err(|end| end.to_string())
        })
    }

    fn peers(&self) -> Vec<Peer> {
        self.members.lock().iter().map(|(machine, member)| peer(*machine, member)).collect()
    }

    fn tagged(&self, tag: Tag) -> Vec<(Peer, String)> {
        let value = |member: &Member| Some(member.record.tags.iter().find(|(key, _)| *key == tag)?.1.clone());
        let members = self.members.lock();
        members.iter().filter_map(|(machine, it)| value(it).map(|value| (peer(*machine, it), value))).collect()
    }

    fn without_disk(&self) -> Vec<PeerId> {
        Vec::new()
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    fn set_tag(&self, tag: Tag, value: Option<String>) {
        tracing::debug!(?tag, value, "a tag is set");
        self.edit_record(|record| {
            record.tags.retain(|(key, _)| *key != tag);
            record.tags.extend(value.map(|value| (tag, value)));
        });
    }

    fn view(&self) -> watch::Receiver<Arc<RealmView>> {
        self.view.subscribe()
    }

    fn paths(&self) -> Vec<PeerPath> {
        let path = |machine, since| PeerPath { node: id_of(machine), since, is_relayed: false };
        self.members.lock().iter().filter_map(|(machine, member)| Some(path(*machine, member.up_since?))).collect()
    }

    fn locations(&self) -> Vec<NodeLocation> {
        let own = id_of(self.machine);
        let all = self.realm.locations.lock().clone();
        let known = all.into_iter().filter(|it| it.node == own || self.is_up(machine_of(it.node)));
        known.map(|it| NodeLocation { is_nearby: it.node == own, ..it }).collect()
    }
}

impl Settle for Arc<Mesh> {
    fn settle(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.announce_interest();
            let version = self.edit_record(|_| {});
            let lacks_it = |path: &PeerPath| {
                self.realm.presences.lock()[&self.machine].confirmed.get(&machine_of(path.node)) < Some(&version)
            };

            let deadline = clock::now() + SETTLE_TIME;
            while self.paths().iter().any(lacks_it) && clock::now() < deadline {
                sleep(Duration::from_millis(10)).await;
            }
        })
    }
}
