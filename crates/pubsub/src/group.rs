use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sinew_core::Batch;
use sinew_observe::DropReason;
use tokio::sync::Notify;

use crate::backlog::Load;
use crate::recipients::{Forwarded, Recipients};
use crate::remote::Remote;
use crate::run::Slice;
use crate::subscription::Subscription;

/// The members of one queue group that match a topic, all over the realm. Each message goes to one of them.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: Arc<str>,
    /// Those on this node.
    pub(crate) members: Vec<Arc<Subscription>>,
    /// Other nodes that have some.
    pub(crate) remotes: Vec<GroupRemote>,
    /// Where the search for the least loaded begins, so that equals take turns.
    turn: AtomicUsize,
}

/// Another node with members of a group.
#[derive(Debug)]
pub(crate) struct GroupRemote {
    pub(crate) remote: Arc<Remote>,
    /// Its index among the plan's remotes.
    pub(crate) at: usize,
    /// One member of this group, and nobody else.
    pub(crate) to: Arc<Recipients>,
    /// Whether any of its members answers.
    pub(crate) answers: bool,
}

impl GroupRemote {
    fn load(&self) -> u64 {
        if self.answers { self.remote.load() } else { Load::SILENT }
    }

    /// Queues as much of a share as there is room for. Returns the rest.
    pub(crate) fn fill(&self, share: Slice) -> Option<Slice> {
        self.remote.fill(Forwarded::new(share, Arc::clone(&self.to))).map(|rest| rest.slice)
    }
}

/// Who gets a share.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Chosen<'a> {
    Local(&'a Arc<Subscription>),
    Remote(&'a GroupRemote),
}

impl Chosen<'_> {
    fn load(&self) -> u64 {
        match self {
            Self::Local(member) => member.load(),
            Self::Remote(remote) => remote.load(),
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.load() < Load::FULL
    }

    /// Queues a share under the policy, without waiting.
    pub(crate) fn push(&self, share: Slice) {
        match self {
            Self::Local(member) => member.push([share]),
            Self::Remote(remote) => remote.remote.push(Forwarded::new(share, Arc::clone(&remote.to))),
        }
    }

    /// Queues a share, or returns what its publisher has to hold until `waiter` is notified.
    pub(crate) fn offer(&self, share: Slice, waiter: &Arc<Notify>) -> Option<Slice> {
        match self {
            Self::Local(member) => member.offer(share, waiter),
            Self::Remote(remote) => {
                let item = Forwarded::new(share, Arc::clone(&remote.to));
                remote.remote.offer(item, waiter).map(|rest| rest.slice)
            }
        }
    }

    /// The publisher's patience with a share is over.
    pub(crate) fn give_up(&self, share: Slice) {
        match self {
            Self::Local(member) => member.give_up(share),
            Self::Remote(remote) => remote.remote.give_up(Forwarded::new(share, Arc::clone(&remote.to))),
        }
    }

    /// A share that was due is dropped.
    pub(crate) fn miss(&self, share: &Slice, reason: DropReason) {
        match self {
            Self::Local(member) => member.miss(share, reason),
            Self::Remote(remote) => {
                remote.remote.miss(&Forwarded::new(share.clone(), Arc::clone(&remote.to)), reason);
            }
        }
    }

    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Local(one), Self::Local(other)) => Arc::ptr_eq(one, other),
            (Self::Remote(one), Self::Remote(other)) => one.at == other.at,
            _ => false,
        }
    }
}

impl Group {
    pub(crate) const fn new(name: Arc<str>, members: Vec<Arc<Subscription>>, remotes: Vec<GroupRemote>) -> Self {
        Self { name, members, remotes, turn: AtomicUsize::new(0) }
    }

    /// Whom a share goes to: a local member while one has room, the one with the least bytes queued or under way; else the node
    /// for which the least is queued and under way, while one has room; else a local member again, which has its policy. Those that
    /// do not answer come last.
    pub(crate) fn choose(&self, share: &Slice) -> Option<Chosen<'_>> {
        self.choose_but(share, &[])
    }

    /// The same, but for some that have turned out to have no room.
    fn choose_but(&self, share: &Slice, full: &[Chosen<'_>]) -> Option<Chosen<'_>> {
        let load = |one: Chosen<'_>| match full.iter().any(|full| full.is(&one)) {
            true => one.load().max(Load::FULL),
            false => one.load(),
        };
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let local = least(&self.members, turn, |member| load(Chosen::Local(member)));
        if let Some((member, load)) = local
            && (load < Load::FULL || self.remotes.is_empty())
        {
            return Some(Chosen::Local(member));
        }
        // It has been passed on once.
        let remotes = if share.is_passed_on() { &[] } else { &self.remotes[..] };
        let remote = least(remotes, turn, |remote| load(Chosen::Remote(remote)));
        match (local, remote) {
            (Some((member, local)), Some((_, remote))) if remote >= Load::FULL && local <= remote => {
                Some(Chosen::Local(member))
            }
            (_, Some((remote, _))) => Some(Chosen::Remote(remote)),
            (local, None) => local.map(|(member, _)| Chosen::Local(member)),
        }
    }

    /// Queues a share with the members that have room for it, one after the other; `forward` does it for other nodes. Returns what finds
    /// no room.
    pub(crate) fn fill(
        &self,
        mut share: Slice,
        mut forward: impl FnMut(&GroupRemote, Slice) -> Option<Slice>,
    ) -> Option<Slice> {
        let mut full = Vec::new();
        loop {
            let Some(chosen) = self.choose_but(&share, &full) else { return Some(share) };
            if !chosen.has_room() || full.iter().any(|full| chosen.is(full)) {
                return Some(share);
            }
            share = match chosen {
                Chosen::Local(member) => member.fill(share),
                Chosen::Remote(remote) => forward(remote, share),
            }?;
            full.push(chosen);
        }
    }

    /// Has `waiter` notified when somebody has room for a share, which may be now.
    pub(crate) fn await_room(&self, share: &Slice, waiter: &Arc<Notify>) {
        self.members.iter().for_each(|member| member.await_room(share, waiter));
        for remote in self.remotes.iter().filter(|remote| remote.answers) {
            remote.remote.await_room(&Forwarded::new(share.clone(), Arc::clone(&remote.to)), waiter);
        }
    }

    /// The member here that has the least to do.
    pub(crate) fn here(&self) -> Option<&Arc<Subscription>> {
        self.members.iter().min_by_key(|member| member.load())
    }

    /// Whether any member answers.
    pub(crate) fn answers(&self) -> bool {
        self.members.iter().any(|member| member.load() < Load::SILENT)
            || self.remotes.iter().any(|remote| remote.answers)
    }

    /// Cuts a slice into the parts that are handed out one by one: small enough that everybody who may get some of a
    /// large run does, large enough that choosing does not cost more than delivering.
    pub(crate) fn shares(&self, mut slice: Slice) -> impl Iterator<Item = Slice> {
        /// Messages of a share for a local member, and for another node, where a share is a frame.
        const MOST: [usize; 2] = [64, 256];
        let most = MOST[usize::from(self.members.is_empty())];
        let takers = if self.members.is_empty() { self.remotes.len() } else { self.members.len() };
        let share = slice.messages().div_ceil(takers.max(1)).clamp(1, most);
        let mut done = false;
        std::iter::from_fn(move || {
            if done {
                None
            } else if slice.messages() > share {
                Some(slice.split_front(share))
            } else {
                done = true;
                Some(slice.clone())
            }
        })
    }
}

/// The one with the least load, and the load; of equals, the first at or after `turn`.
fn least<T>(all: &[T], turn: usize, load: impl Fn(&T) -> u64) -> Option<(&T, u64)> {
    let start = turn % all.len().max(1);
    let (before, after) = all.split_at_checked(start)?;
    after.iter().chain(before).map(|one| (one, load(one))).min_by_key(|(_, load)| *load)
}
