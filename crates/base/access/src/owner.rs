//! The owners of schedules: what is recorded of a login, and what a later list says about it.

use std::collections::BTreeMap;

use sinew_topic::Pattern;
use sinew_wire::stream::{OwnerKind, Schedule, ScheduleOwner};
use sinew_wire::{PeerId, Quota};

use crate::admit::{Access, permissions};
use crate::claim::Claim;
use crate::entry::{Entry, Revoked};
use crate::issuer::{issued_id, tls_id};
use crate::list::List;
use crate::needs::Target;
use crate::operation::Operation;
use crate::permissions::{Grant, Permissions};
use crate::placeholder::ClientId;
use crate::signed::SignedList;
use crate::text::{Name, Timestamp};
use crate::token_claims::Claims;

/// The most ids that are recorded of a token's user. Each claim could give one, and a token may have a thousand.
const MAX_IDS: usize = 64;

impl Access {
    /// What a schedule records of the client that sets it. `None` for a client to which no rules apply, and for one
    /// that an open list admits without knowing who it is.
    pub fn owner(&self, client: &Permissions) -> Option<ScheduleOwner> {
        let list = self.signed().filter(|_| !client.is_unrestricted())?.list();
        let rate = rate_of(&client.grant);
        let id = client.claim.credential().map(|(id, _)| id);
        if let Some(listed) = id.and_then(|id| self.listed_owner(id)) {
            return Some(listed);
        }

        let (name, kind, ids) = match (&client.claim, client.name()) {
            (Claim::Issued { login, claims, used, .. }, _) => {
                let kind = OwnerKind::Token { claims: used.to_string() };
                (login.to_string(), kind, ids_of_user(list, login, Claims::new(claims)))
            }
            (Claim::Tls(login), _) => (login.to_string(), OwnerKind::Tls, vec![tls_id(login)]),
            (Claim::Certified { key, certificate, .. }, _) => {
                (certificate.name.to_string(), OwnerKind::Invited, vec![*key, certificate.issuer])
            }
            (_, Some(role)) if client.login().is_none() => (role.to_string(), OwnerKind::Shared, Vec::new()),
            // Its line has just gone, and the client is about to be disconnected.
            (_, Some(name)) => (name.to_string(), self.line_kind(name), vec![id?]),
            (Claim::Key(_) | Claim::Proven(..), None) => (id?.to_string(), OwnerKind::Key, vec![id?]),
            (_, None) => return None,
        };
        Some(ScheduleOwner { name, kind, ids, rate })
    }

    /// Like [`Self::owner`], for a client of which only the id is known. `None` unless it has a line.
    pub fn listed_owner(&self, id: PeerId) -> Option<ScheduleOwner> {
        let list = self.signed()?.list();
        let (_, Entry::Client(name, client)) = list.by_key(id)? else { return None };

        let rate = list.grant_of(name, ClientId::Any).ok().as_ref().and_then(rate_of);
        Some(ScheduleOwner { name: name.to_string(), kind: self.line_kind(name), ids: vec![client.id(name)], rate })
    }

    /// What has first revoked the owner, if anything has. The expiry of a token or certificate is no revocation.
    pub fn revocation_of(&self, owner: &ScheduleOwner) -> Option<Revoked> {
        if !self.has_revocations() {
            return None;
        }

        let list = self.signed().map(SignedList::list);
        let has_line = |id: &PeerId| list.is_some_and(|list| list.by_key(*id).is_some());
        let by_name = match owner.kind {
            OwnerKind::Invited => owner.name.parse().ok().map(Revoked::Name).filter(|name| self.has_revoked(name)),
            OwnerKind::Line { revocations } if !owner.ids.iter().any(has_line) => {
                self.revoked_lines(&owner.name).nth(revocations as usize).cloned()
            }
            _ => None,
        };

        // Revocations are appended to the list, so the first line is the one that has paused the schedules.
        let line_of = |subject: &Revoked| list?.get(&format!("revoked.{subject}")).map(|(number, _)| number);
        let by_id = owner.ids.iter().filter(|id| self.is_revoked(**id)).map(|id| Revoked::Key(*id));
        by_id.chain(by_name).min_by_key(|subject| line_of(subject).unwrap_or(usize::MAX))
    }

    /// The owner's quota `rate` under this list, with the name under which its bytes are counted. `None` without such a
    /// quota, and while the list is open.
    pub fn rate_of(&self, owner: &ScheduleOwner, clock: Timestamp) -> Option<(Name, u64)> {
        let list = self.signed().filter(|_| !self.is_open(clock))?.list();
        let name = Name::of_login(&owner.name)?;

        // Losing its line must not free a login from its quota.
        Some((name, present_grant(list, owner).map_or(owner.rate, |grant| rate_of(&grant))?))
    }

    /// Why the owner could not store the schedule's messages itself under this list. `None` if it could, and while the
    /// list is open. Like [`Self::revocation_of`], it ignores whether a token or certificate has expired.
    pub fn denial_of(&self, owner: &ScheduleOwner, schedule: &Schedule, clock: Timestamp) -> Option<String> {
        let list = self.signed().filter(|_| !self.is_open(clock))?.list();
        let Some(grant) = present_grant(list, owner) else {
            return Some("the access list has no line that admits its owner".to_owned());
        };

        let permissions = permissions(grant, None);
        if !permissions.grants(Operation::Publish, Target::name(&schedule.target)) {
            return Some(format!("its owner may not publish to {}", schedule.target));
        }

        let source = schedule.source.as_ref()?;
        let may_read = Pattern::parse(source).is_ok_and(|topic| {
            permissions.grants(Operation::Read, Target { topics: &[topic], ..Target::name(source) })
        });
        (!may_read).then(|| format!("its owner may not read {source}"))
    }

    fn line_kind(&self, name: &Name) -> OwnerKind {
        OwnerKind::Line { revocations: self.revoked_lines(name.as_str()).count() as u32 }
    }

    /// The revocations that have replaced a client's line of this name, oldest first.
    fn revoked_lines(&self, name: &str) -> impl Iterator<Item = &Revoked> {
        let listed = self.signed().into_iter().flat_map(|signed| &signed.list().lines);
        let lines = listed.chain(self.carried.values().map(|proof| &proof.line));

        lines.filter_map(move |line| match &line.entry {
            Entry::Revoked(subject) if line.was.as_deref()?.strip_prefix("clients.")? == name => Some(subject),
            _ => None,
        })
    }
}

/// What the list would give the owner if it logged in now.
fn present_grant(list: &List, owner: &ScheduleOwner) -> Option<Grant> {
    // Its line may have been renamed, or be newer than the schedule.
    let listed = owner.ids.iter().find_map(|id| match list.by_key(*id)? {
        (_, Entry::Client(name, _)) => Some(name),
        _ => None,
    });

    let grant = match (listed, &owner.kind) {
        (Some(name), _) => list.grant_of(name, ClientId::Any),
        (_, OwnerKind::Token { claims }) => {
            list.issued_user(&owner.name, Claims::saved(claims)).and_then(|user| user.grant(list, ClientId::Any))
        }
        (_, OwnerKind::Tls) => list.tls_user(&owner.name).and_then(|user| user.grant(list, ClientId::Any)),
        (_, OwnerKind::Line { .. } | OwnerKind::Invited | OwnerKind::Key | OwnerKind::Shared) => {
            list.grant_of(&Name::of_login(&owner.name)?, ClientId::Any)
        }
    };
    grant.ok()
}

fn rate_of(grant: &Grant) -> Option<u64> {
    let Grant::Rules { terms, .. } = grant else { return None };
    terms.quotas.get(&Quota::Rate).copied().filter(|rate| *rate > 0)
}

/// The ids under which a token's user can be revoked, also by a line that names its users by another claim.
fn ids_of_user(list: &List, login: &str, claims: Claims<'_>) -> Vec<PeerId> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for (path, _) in claims.pairs() {
        *counts.entry(path).or_default() += 1;
    }

    // The claims that name users come first. Those that a later line could name them by have a single value.
    let names_users = |path: &str| list.issuers().any(|(_, _, line)| line.provider.iter().any(|its| its.claim == path));
    let mut pairs: Vec<_> = claims.pairs().collect();
    pairs.sort_by_cached_key(|(path, _)| (!names_users(path), counts.get(path).copied()));

    let mut encoded = String::new();
    for (path, value) in pairs.into_iter().take(MAX_IDS) {
        Claims::encode(path, value, &mut encoded);
    }

    let user = list.issued_user(login, Claims::new(&encoded));
    let mut ids = Vec::new();
    for id in user.map_or_else(|_| vec![issued_id(login)], |user| user.ids(list)) {
        if ids.len() < MAX_IDS && !ids.contains(&id) {
            ids.push(id);
        }
    }
    ids
}
