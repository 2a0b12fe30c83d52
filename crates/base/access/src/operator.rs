//! Preparing and signing a new version of the list.

use sinew_wire::PeerId;

use crate::admit::{Access, NodeAdmission};
use crate::certificate::Certificate;
use crate::entry::{Entry, Revoked};
use crate::error::{Error, ensure, invalid};
use crate::head::{Head, Note};
use crate::list::List;
use crate::permissions::Permissions;
use crate::realm::RealmKey;
use crate::refusal::Refusal;
use crate::signed::SignedList;
use crate::text::Timestamp;
use crate::tree::Tree;

impl RealmKey {
    /// Signs this key's first list, for a new or a recovered realm, as version `list.version() + 1`.
    ///
    /// After a recovery only the revocations in `list` remain, so the operator can drop those made with a stolen key.
    /// Fails if the list has an unknown field or names another realm.
    pub fn sign_first(&self, list: &List, note: &Note) -> Result<SignedList, Error> {
        self.sign(list, None, note)
    }

    fn sign(&self, list: &List, after: Option<&Head>, note: &Note) -> Result<SignedList, Error> {
        let realm = self.realm();
        ensure!(
            list.realm() == realm.name(),
            "the list is for realm {:?}, the key for {:?}",
            list.realm(),
            realm.name()
        );
        list.check_fields()?;
        if let Some((line, _)) = list.by_key(self.signer.key) {
            return Err(invalid!("this is the realm key, which may do everything: use another key").at(line));
        }
        let version = list.version() + 1;
        // Drops the lines of revoked keys. A revoked node could otherwise still prove its line to clients.
        let list = list.with_revocations([])?.set("version", &version.to_string())?;
        let head = Head::sign(self, version, list.lines.len(), Tree::new(list.texts()).root(), after, note);
        // Reads the result as a node will, so that no unreadable list leaves the operator's machine.
        SignedList::verify(Head::verify(realm, &head)?, &list.to_string())
    }
}

impl List {
    /// This list as the base for a recovery, renumbered so that the versions up to `newest` are not used again.
    pub fn continuing_after(&self, newest: u64) -> Result<Self, Error> {
        // A thief may have signed the highest possible version, which has no successor.
        self.set("version", &newest.min(u32::MAX.into()).to_string())
    }
}

/// Tells whom an unsigned list would refuse. It cannot admit anybody.
#[derive(Debug)]
pub struct Preview(Access);

impl Preview {
    /// The refusal for a connected client, if any.
    pub fn refuses_client(&self, client: &Permissions, clock: Timestamp) -> Option<Refusal> {
        self.0.readmit(client, clock).refusal()
    }

    /// See [`Access::may_retain`].
    pub fn may_retain(&self, publisher: PeerId, topic: &str) -> bool {
        self.0.may_retain(publisher, topic)
    }

    /// The refusal for a member, if any.
    pub fn refuses_node(&self, key: PeerId, certificate: Option<&Certificate>, clock: Timestamp) -> Option<Refusal> {
        self.0.admit_node(key, certificate, true, clock).err()
    }
}

impl Access {
    /// Prepares a dry run of `list` as the next version.
    pub fn preview(&self, list: &List) -> Result<Preview, Error> {
        let mut access = Self::closed();
        access.signed = Some(self.current()?.with_unsigned(self.keep_revocations(list)?).into());
        Ok(Preview(access))
    }

    /// Like [`List::revoke`], but `target` may also be the key or name of a node that has only a certificate among
    /// `members`. That node is [expelled](List::expel). A [device's invite](List::is_device_invite) and its nodes end
    /// together, whichever of them `target` names.
    pub fn revoke(&self, list: &List, target: &str, members: &[Certificate], at: Timestamp) -> Result<List, Error> {
        // A node with a line is admitted whatever its certificate says, so it could name the invite of another device.
        let realm = self.current()?.head().realm();
        let genuine: Vec<_> = members.iter().filter(|it| it.check(realm, it.key, None, at).is_ok()).collect();
        let Some(invite) = invite_meant(list, target, &genuine) else {
            return self.revoke_one(list, target, members, at);
        };

        // A node keeps a line from the time before its device got an invite.
        let of_device = genuine.iter().filter(|member| member.issuer == invite && list.is_device_invite(invite));
        let mut with_line = of_device.filter(|member| list.by_key(member.key).is_some());
        with_line.try_fold(list.revoke(&invite.to_string(), at)?, |list, member| list.expel(member.key, at))
    }

    fn revoke_one(&self, list: &List, target: &str, members: &[Certificate], at: Timestamp) -> Result<List, Error> {
        let (resolved, name) = (list.resolve(target).ok(), target.strip_prefix("nodes.").unwrap_or(target));
        let mut nodes = members.iter().filter(|member| {
            (resolved == Some(Revoked::Key(member.key)) || member.name.as_str() == name)
                && list.by_key(member.key).is_none()
                && matches!(self.admit_node(member.key, Some(member), true, at), Ok(NodeAdmission::Line(_)))
        });
        let Some((key, label)) = nodes.next().map(|member| (member.key, &member.name)) else {
            return list.revoke(target, at);
        };
        let others: String = nodes.filter(|it| it.key != key).map(|it| format!(", and so has {}", it.key)).collect();
        ensure!(
            others.is_empty() && resolved.as_ref().is_none_or(|other| *other == Revoked::Key(key)),
            "{target} is ambiguous: give the key instead (the node {key} has this name{others})"
        );
        // With a line, the revocation records the node's name. A full list must not prevent it.
        let named = list.free_node_name(label).and_then(|name| list.add_node(&name, key));
        named.as_ref().unwrap_or(list).expel(key, at)
    }

    /// The list that an edit starts from: the current one, with the carried revocations added.
    pub fn draft(&self) -> Result<List, Error> {
        self.keep_revocations(self.current()?.list())
    }

    /// Adds a line for each node that joined by an expiring invite, and removes the expired invites. Call it after
    /// all other edits, so that revoking an invite also shuts out the nodes that have no line yet.
    ///
    /// `members` are the certificates that the realm's nodes have stored. A node that is missing there loses access
    /// when its invite is removed. A certificate with its own expiry date gets no line, since lines do not expire.
    pub fn enrol(&self, mut list: List, members: &[Certificate], clock: Timestamp) -> Result<List, Error> {
        for member in members.iter().filter(|member| member.until.is_none()) {
            if let Ok(NodeAdmission::Line(_)) = self.admit_node(member.key, Some(member), true, clock)
                && let Some((_, Entry::Invite(.., Some(_)))) = list.by_key(member.issuer)
                && [member.issuer, member.key].iter().all(|key| !list.revoked.contains(&Revoked::Key(*key)))
                && list.by_key(member.key).is_none()
            {
                list = list.add_node(&list.free_node_name(&member.name)?, member.key)?;
            }
        }
        // By the clock alone: a list that was signed with a clock far ahead must not delete valid invites.
        list.without(|line| matches!(line.entry, Entry::Invite(.., Some(until)) if until <= clock))
    }

    /// A draft with the content of an earlier list. Revocations are not undone.
    pub fn undo(&self, earlier: &List) -> Result<List, Error> {
        self.keep_revocations(earlier)?.set("version", &self.current()?.list().version().to_string())
    }

    /// Signs `list` as the successor of the current list, adding every known revocation that it lacks.
    ///
    /// Fails if `key` is not the current realm key, if `list` has an unknown field, or if it is based on another
    /// version: [merge](List::merge) it first.
    pub fn sign_next(&self, key: &RealmKey, list: &List, note: &Note) -> Result<SignedList, Error> {
        let head = self.current()?.head();
        ensure!(
            key.signer.key == head.signer.key,
            "this is not the current realm key; if that is lost: sinew realm recover"
        );
        let (based_on, current) = (list.version(), head.version().list);
        ensure!(
            based_on == current,
            "the list is based on version {based_on}, but the realm has {current}: merge them"
        );
        // Check before removing lines, so that an error has the line number of the operator's file.
        list.check_fields()?;
        key.sign(&self.keep_revocations(list)?, Some(head), note)
    }

    fn keep_revocations(&self, list: &List) -> Result<List, Error> {
        list.with_revocations(self.current()?.list().lines.iter().chain(self.carried().map(|proof| &proof.line)))
    }

    fn current(&self) -> Result<&SignedList, Error> {
        self.signed().ok_or_else(|| invalid!("there is no access list to change: fetch it from a node first"))
    }
}

/// The invite whose revocation shuts out all that `target` may name: the invite, its nodes, or both.
fn invite_meant(list: &List, target: &str, members: &[&Certificate]) -> Option<PeerId> {
    let resolved = match list.resolve(target) {
        Ok(Revoked::Key(key)) if list.is_device_invite(key) => return Some(key),
        Ok(Revoked::Key(key)) => Some(key),
        Ok(Revoked::Name(_)) => return None,
        // Several lines have this name.
        Err(_) if ["clients", "nodes"].iter().any(|section| list.get(&format!("{section}.{target}")).is_some()) => {
            return None;
        }
        Err(_) => None,
    };

    let name = target.strip_prefix("nodes.").unwrap_or(target);
    let named: Vec<_> = members.iter().filter(|it| Some(it.key) == resolved || it.name.as_str() == name).collect();
    let invite = named.first()?.issuer;

    let names_only_nodes = resolved.is_none_or(|key| named.iter().any(|member| member.key == key));
    let is_meant = resolved == Some(invite) || (names_only_nodes && list.is_device_invite(invite));
    (is_meant && named.iter().all(|member| member.issuer == invite)).then_some(invite)
}
