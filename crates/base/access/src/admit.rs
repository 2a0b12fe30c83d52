//! Admission of clients and nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use sinew_topic::Pattern;
use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::claim::Claim;
use crate::entry::{ANONYMOUS_ROLE, Entry, InviteScope, Revoked};
use crate::grant::{Holder, grant};
use crate::head::Version;
use crate::issuer::tls_id;
use crate::list::{LOCAL_ROLE, List};
use crate::login::{Credential, Login, Origin, TOKEN_USER};
use crate::needs::Target;
use crate::operation::Operation;
use crate::permissions::{Decision, Extent, Grant, Permissions, Reason};
use crate::placeholder::ClientId;
use crate::refusal::Refusal;
use crate::rules::Verb;
use crate::signed::{LineProof, SignedList};
use crate::spelling;
use crate::text::{Name, Timestamp};
use crate::token_claims::{ClaimRules, Claims};
use crate::users::User;

/// An immutable snapshot of a node's list and revocations, from [`Spread::access`](crate::Spread::access).
///
/// Cheap to clone. Admission stores nothing, so certificates cost no memory after their clients disconnect.
#[derive(Debug, Clone)]
pub struct Access {
    unrestricted: bool,
    expelled: bool,
    unconfirmed: bool,
    /// The version of the list when the restored backup was made.
    required: Version,
    pub(crate) signed: Option<Arc<SignedList>>,
    /// Revocations that `signed` lacks.
    pub(crate) carried: Arc<BTreeMap<Revoked, LineProof>>,
}

/// The client that an operator asks about. A name converts into it.
#[derive(Debug, Clone, Copy)]
pub struct Who<'a> {
    /// The name of a line, login or certificate, `ISSUER:USER`, `local` or `anonymous`.
    pub name: &'a str,
    /// The claims of its token, if they are known.
    pub claims: Option<Claims<'a>>,
}

impl<'a> From<&'a str> for Who<'a> {
    fn from(name: &'a str) -> Self {
        Self { name, claims: None }
    }
}

/// Why a node is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAdmission {
    /// The realm has no access control.
    Unrestricted,
    /// The number of the line that admits the node: either the node's own line or the line of its invite. The node
    /// sends clients a [proof](SignedList::prove) that this line is in the signed list.
    Line(usize),
    /// The list does not allow this node. It is admitted anyway, because an `open` list enforces only revocations.
    Tolerated(Refusal),
}

impl Access {
    /// Allows everything. Only for a node that has not joined a realm with a list, never as a fallback after an error.
    pub fn unrestricted() -> Self {
        Self { unrestricted: true, ..Self::closed() }
    }

    /// Admits nobody.
    pub fn closed() -> Self {
        Self {
            unrestricted: false,
            expelled: false,
            unconfirmed: false,
            required: Version::default(),
            signed: None,
            carried: Arc::default(),
        }
    }

    /// Returns this snapshot with the node itself marked as revoked. The node then refuses all clients, so that they
    /// move to other nodes.
    #[must_use]
    pub fn expelled(self) -> Self {
        Self { expelled: true, ..self }
    }

    /// Returns this snapshot for a node that may have forgotten revocations in a restart. Only the node's own host and
    /// the realm key are admitted.
    #[must_use]
    pub fn unconfirmed(self) -> Self {
        Self { unconfirmed: true, ..self }
    }

    /// Whether the list is [unconfirmed](Self::unconfirmed), and would otherwise admit some client.
    pub fn withholds_logins(&self) -> bool {
        let is_for_clients = |entry: &Entry| matches!(entry, Entry::Open(_) | Entry::Role(..) | Entry::Client(..));
        self.unconfirmed && self.signed().is_some_and(|it| it.list().entries().any(|(_, entry)| is_for_clients(entry)))
    }

    /// Returns this snapshot for a store that was restored from a backup, made when the list had the given version.
    /// While the list is older, it may lack revocations, so only the node's own host is admitted.
    #[must_use]
    pub fn requiring(self, required: Version) -> Self {
        Self { required, ..self }
    }

    /// The version that was given to [`Self::requiring`].
    pub const fn required(&self) -> Version {
        self.required
    }

    /// Whether there is a list, and it is older than [`Self::required`].
    pub fn is_older_than_backup(&self) -> bool {
        self.signed().is_some_and(|signed| signed.head().version() < self.required)
    }

    /// Whether there is no access control.
    pub fn is_unrestricted(&self) -> bool {
        self.unrestricted
    }

    /// Whether a retained value may stay. It must go if its publisher is revoked, or if the list is enforced and the
    /// publisher's line does not allow the topic. If the publisher has no line in the list, the value stays, because
    /// another node may have admitted that publisher by a certificate. A list that is older than a restored backup may
    /// lack the permission, so only its revocations count.
    pub fn may_retain(&self, publisher: PeerId, topic: &str) -> bool {
        let list = self.signed().filter(|signed| !self.is_open(signed.head().note().at)).map(SignedList::list);
        match list.and_then(|list| Some((list, list.by_key(publisher)?.1))) {
            _ if self.is_revoked(publisher) => false,
            Some((list, Entry::Client(name, _))) if !self.is_older_than_backup() => {
                list.grant_of(name, ClientId::Any).is_ok_and(|grant| permissions(grant, None).may(Verb::Publish, topic))
            }
            _ => true,
        }
    }

    /// Whether the list gives a login one of these [owners](Permissions::consumer_owners).
    pub fn has_consumer_owner(&self, login: &str, owners: &[String]) -> bool {
        self.signed().is_some_and(|signed| {
            let permissions = signed.list().permissions_of(login.into(), ClientId::Any);
            permissions.consumer_owners().any(|own| owners.iter().any(|owner| owner == own))
        })
    }

    /// Whether `user` logs in with a password. Checking such a login means hashing the password, which can take a tenth
    /// of a second.
    pub fn has_password(&self, user: &str) -> bool {
        let entry = self.signed().and_then(|signed| signed.list().by_user(user));
        let is_slow = |credential| matches!(credential, Credential::Password(_));
        matches!(entry, Some(Entry::Client(_, client)) if client.credentials().any(is_slow))
    }

    /// The login for a token: `name.secret` if a client has that name, and otherwise the password of the user `token`.
    /// So the clients of a NATS server can keep their token. A JWT, which has two dots, stays whole too.
    pub fn token_login<'a>(&self, token: &'a str) -> Login<'a> {
        let is_known = |user| self.signed().is_some_and(|signed| signed.list().by_user(user).is_some());
        match token.split_once('.') {
            Some((name, rest)) if is_known(name) || !(is_known(TOKEN_USER) || rest.contains('.')) => {
                Login::token(token)
            }
            _ => Login::Secret { name: TOKEN_USER, secret: token },
        }
    }

    /// The login for the names in a verified TLS certificate: one that is revoked, or else the first that has a line,
    /// or else the first.
    pub fn tls_login<'a>(&self, names: &'a [String]) -> Login<'a> {
        let revoked = names.iter().find(|name| self.is_revoked(tls_id(name)));
        let listed = names.iter().find(|name| self.signed().is_some_and(|it| it.list().by_key(tls_id(name)).is_some()));
        Login::Tls(revoked.or(listed).or_else(|| names.first()).map_or("", String::as_str))
    }

    /// The proof that `key` is revoked, if it is.
    pub fn prove_revoked(&self, key: PeerId) -> Option<LineProof> {
        let listed = self.signed().and_then(|signed| signed.prove(signed.list().get(&format!("revoked.{key}"))?.0));
        listed.or_else(|| self.carried.get(&Revoked::Key(key)).cloned())
    }

    /// Whether anything is revoked.
    pub fn has_revocations(&self) -> bool {
        !self.carried.is_empty() || self.signed().is_some_and(|signed| !signed.list().revoked.is_empty())
    }

    /// The current list.
    pub fn signed(&self) -> Option<&SignedList> {
        self.signed.as_deref()
    }

    /// The revocations that the current list lacks, at most [`MAX_CARRIED`](crate::MAX_CARRIED).
    pub fn carried(&self) -> impl ExactSizeIterator<Item = &LineProof> {
        self.carried.values()
    }

    /// Whether a key is revoked. A client that logs in without a key is identified by a `PeerId` derived from its
    /// credential.
    pub fn is_revoked(&self, key: PeerId) -> bool {
        self.has_revoked(&Revoked::Key(key)) && self.signed().is_none_or(|signed| signed.head().signer.key != key)
    }

    /// Whether a client that has logged in as `name` is revoked, by its key or by the name in its certificate.
    pub fn is_client_revoked(&self, key: PeerId, name: &str) -> bool {
        // A line of its own admits a client whatever has become of the certificates with its name.
        let has_line = || self.signed().is_some_and(|signed| signed.list().by_key(key).is_some());
        self.is_revoked(key) || (name.parse().is_ok_and(|name| self.has_revoked(&Revoked::Name(name))) && !has_line())
    }

    pub(crate) fn has_revoked(&self, subject: &Revoked) -> bool {
        self.carried.contains_key(subject)
            || self.signed().is_some_and(|signed| signed.list().revoked.contains(subject))
    }

    /// Admits a client. An [unrestricted](Self::unrestricted) node admits everybody. A node that is expelled, or whose
    /// list is missing, admits nobody. One whose list is [older than its backup](Self::requiring) admits only its
    /// owner, and clients on loopback without a login. An [unconfirmed](Self::unconfirmed) list also admits the realm key.
    /// Otherwise the first matching case decides:
    ///
    /// 1. A revoked key or secret is refused. The current realm key cannot be revoked.
    /// 2. The current realm key may do everything.
    /// 3. A client with a line gets the permissions of that line.
    /// 4. A valid certificate gets the role of its invite, and the user of an issuer that of the issuer.
    /// 5. Any other certificate, token, secret, password or nkey is refused.
    /// 6. [`Origin::Owner`] may do everything.
    /// 7. [`Origin::Loopback`] gets the role `local`, if there is one.
    /// 8. [`Login::Anonymous`] gets the role `anonymous`, if there is one.
    /// 9. Everybody else is refused.
    ///
    /// While the list is open, only case 1 refuses a client.
    pub fn admit(&self, login: &Login<'_>, origin: Origin, clock: Timestamp) -> Result<Arc<Permissions>, Refusal> {
        self.admit_as(login, None, origin, clock)
    }

    /// [Admits](Self::admit) a client that may have an MQTT client identifier, for the patterns with `{client}`.
    pub fn admit_as(
        &self,
        login: &Login<'_>,
        client_id: Option<&str>,
        origin: Origin,
        clock: Timestamp,
    ) -> Result<Arc<Permissions>, Refusal> {
        self.admit_on(None, login, client_id, origin, clock)
    }

    /// [Admits](Self::admit_as) a client on the listener with this protocol and port, which its `via` must allow.
    pub fn admit_on(
        &self,
        listener: Option<(&'static str, u16)>,
        login: &Login<'_>,
        client_id: Option<&str>,
        origin: Origin,
        clock: Timestamp,
    ) -> Result<Arc<Permissions>, Refusal> {
        let permissions = self.judge(Claim::new(login), client_id, origin, clock).on(listener);
        permissions.refusal().map_or_else(|| Ok(Arc::new(permissions)), Err)
    }

    /// Admits a saved MQTT session. Fails only if its [login has ended](Refusal::ends_login). During any other refusal
    /// the result allows nothing, until it is [readmitted](Self::readmit).
    pub fn admit_saved(
        &self,
        login: &Login<'_>,
        client_id: &str,
        origin: Origin,
        clock: Timestamp,
    ) -> Result<Arc<Permissions>, Refusal> {
        let permissions = self.judge(Claim::new(login), Some(client_id), origin, clock);
        permissions.refusal().filter(|refusal| refusal.ends_login()).map_or_else(|| Ok(Arc::new(permissions)), Err)
    }

    /// Admits a connected client again, under another list of the same realm or at a later time. If it is no longer
    /// admitted, the result allows nothing and has a [`refusal`](Permissions::refusal).
    pub fn readmit(&self, client: &Permissions, clock: Timestamp) -> Arc<Permissions> {
        Arc::new(
            self.judge(client.claim.clone(), client.client_id.as_deref(), client.origin, clock).on(client.listener),
        )
    }

    /// Admits the MQTT session of a client that has disconnected. The session belongs to the login, so it stays when the
    /// operator ends the password or nkey that the client has used. `None` for other kinds of login.
    pub fn readmit_offline(&self, client: &Permissions, clock: Timestamp) -> Option<Arc<Permissions>> {
        let Claim::Proven(id, _) = client.claim else { return None };
        // An open list admits a client whose credential is not valid. It has no login.
        if client.open && client.id != Some(id) {
            return None;
        }

        let permissions = self.judge(Claim::Saved(id), client.client_id.as_deref(), client.origin, clock);
        Some(Arc::new(permissions.on(client.listener)))
    }

    /// Admits a connected client by a newer token. The caller has checked that it is of the same login.
    pub fn renew(
        &self,
        client: &Permissions,
        login: &Login<'_>,
        clock: Timestamp,
    ) -> Result<Arc<Permissions>, Refusal> {
        self.admit_on(client.listener, login, client.client_id.as_deref(), client.origin, clock)
    }

    fn judge(&self, mut claim: Claim, client_id: Option<&str>, origin: Origin, clock: Timestamp) -> Permissions {
        let key = claim.key();
        let refused = |refusal| permissions(Grant::Nothing(refusal), key);
        let result = match self.signed() {
            _ if self.unrestricted => permissions(Grant::Everything, key),
            _ if self.expelled => refused(Refusal::NodeExpelled),
            None => refused(Refusal::NoList),
            Some(signed) if self.is_older_than_backup() && !is_admitted_by_origin(signed, &claim, origin) => {
                refused(if self.required == Version::UNKNOWN {
                    Refusal::AwaitsBackup
                } else {
                    Refusal::OlderThanBackup
                })
            }
            Some(signed)
                if self.unconfirmed
                    && key != Some(signed.head().signer())
                    && !is_admitted_by_origin(signed, &claim, origin) =>
            {
                refused(Refusal::ListUnconfirmed)
            }
            Some(signed) => {
                let now = signed.head().time(clock);
                let strict =
                    self.check_client(signed, &mut claim, ClientId::Of(client_id), origin, now).unwrap_or_else(refused);
                match open_period(signed.list(), now).filter(|_| strict.refusal() != Some(Refusal::Revoked)) {
                    Some(until) => Permissions { open: true, expires: earlier(strict.expires, until), ..strict },
                    None => strict,
                }
            }
        };
        Permissions { claim, origin, client_id: client_id.map(Box::from), ..result }
    }

    fn check_client(
        &self,
        signed: &SignedList,
        claim: &mut Claim,
        client_id: ClientId<'_>,
        origin: Origin,
        now: Timestamp,
    ) -> Result<Permissions, Refusal> {
        let list = signed.list();
        claim.resolve(list);
        if let Some((id, credential)) = claim.credential() {
            if self.is_revoked(id) {
                return Err(Refusal::Revoked);
            }
            if credential == Credential::Key(signed.head().signer.key) {
                return Ok(permissions(Grant::Everything, Some(id)));
            }
            match list.by_key(id) {
                Some((_, Entry::Client(name, client)))
                    if client.rotation.is_some() && client.ids(name).into_iter().any(|id| self.is_revoked(id)) =>
                {
                    return Err(Refusal::Revoked);
                }
                Some((line, Entry::Client(name, client)))
                    if matches!(claim, Claim::Saved(_)) || client.credentials().any(|valid| valid == credential) =>
                {
                    if origin == Origin::Plaintext && !client.plain {
                        return Err(Refusal::Plaintext(line));
                    }
                    let grant = grant(list, line, Holder::of_line(name, client), client_id)?;
                    return Ok(permissions(grant, Some(client.id(name))));
                }
                Some((_, Entry::Client(_, client))) if client.credential.is_like(&credential) => {
                    return Err(Refusal::Replaced);
                }
                Some((_, Entry::Client(..))) => return Err(Refusal::WrongLogin),
                Some((line, Entry::Unknown { .. })) => return Err(Refusal::UnknownField(line)),
                _ => {}
            }
        }
        match claim {
            Claim::Certified { key, certificate, verified } => {
                self.check_certified(signed, *key, certificate, verified, client_id, now)
            }
            Claim::Key(_) | Claim::Anonymous => check_unlisted(list, claim.key(), client_id, origin),
            Claim::Issued { login, claims, used, is_saved } => {
                let user = list.issued_user(login, Claims { encoded: claims, is_saved: *is_saved })?;
                *used = user.issuer.claims.used(user.claims).into();
                self.check_user(list, &user, client_id, origin)
            }
            Claim::Tls(login) => self.check_user(list, &list.tls_user(login)?, client_id, origin),
            Claim::Rejected(refusal) => Err(*refusal),
            _ => Err(Refusal::WrongLogin),
        }
    }

    fn check_user(
        &self,
        list: &List,
        user: &User<'_>,
        client_id: ClientId<'_>,
        origin: Origin,
    ) -> Result<Permissions, Refusal> {
        if self.has_revocations() && user.ids(list).into_iter().any(|id| self.is_revoked(id)) {
            return Err(Refusal::Revoked);
        }
        if !user.issuer.admits(user.claims) {
            return Err(Refusal::WRONG_CLAIMS);
        }
        if origin == Origin::Plaintext && !user.issuer.plain {
            return Err(Refusal::Plaintext(user.line));
        }

        let misses_claims = user.issuer.claims.misses_any(user.claims);
        Ok(Permissions { misses_claims, ..permissions(user.grant(list, client_id)?, Some(user.id)) })
    }

    fn check_certified(
        &self,
        signed: &SignedList,
        key: PeerId,
        certificate: &Certificate,
        verified: &mut bool,
        client_id: ClientId<'_>,
        now: Timestamp,
    ) -> Result<Permissions, Refusal> {
        let (list, name) = (signed.list(), &certificate.name);
        if self.has_revoked(&Revoked::Name(name.clone())) {
            return Err(Refusal::Revoked);
        }
        let (line, Entry::Invite(invite, _, InviteScope::Role(role), until)) = self.issuer(list, certificate)? else {
            return Err(Refusal::Certificate("is not for a client"));
        };
        if *verified {
            certificate.check_dates(*until, now)?;
        } else {
            certificate.check(&signed.head().signer.realm, key, *until, now)?;
            *verified = true;
        }
        if list.invite_for(name) != Some(invite) {
            return Err(Refusal::Certificate("has a name that does not start with its invite's name followed by '-'"));
        }
        if list.get(&format!("clients.{name}")).is_some() {
            return Err(Refusal::Certificate("has the name of another client"));
        }
        let grant = grant(list, line, Holder::of_role(name, role), client_id)?;
        Ok(Permissions { expires: earlier(certificate.until, *until), ..permissions(grant, Some(key)) })
    }

    /// Admits a node by its line or certificate, whichever side dialled. The node must have proven possession of `key`.
    ///
    /// `known` says that the caller accepted the same certificate earlier and stored it. Such a certificate stays valid
    /// after its invite expires, as long as the invite is in the list and not revoked. Before an expired invite is
    /// removed, [`Self::enrol`] gives its nodes their own lines. Admit the node again at [`Self::node_expires`].
    pub fn admit_node(
        &self,
        key: PeerId,
        certificate: Option<&Certificate>,
        known: bool,
        clock: Timestamp,
    ) -> Result<NodeAdmission, Refusal> {
        if self.unrestricted {
            return Ok(NodeAdmission::Unrestricted);
        }
        let signed = self.signed().ok_or(Refusal::NoList)?;
        let (list, now) = (signed.list(), signed.head().time(clock));
        let result = match (list.by_key(key), certificate) {
            _ if self.is_revoked(key) => Err(Refusal::Revoked),
            (Some((line, Entry::Node(..))), _) => Ok(line),
            (Some((line, Entry::Unknown { .. })), _) => Err(Refusal::UnknownField(line)),
            (None, Some(certificate)) => self.issuer(list, certificate).and_then(|(line, entry)| {
                let Entry::Invite(_, _, InviteScope::Nodes, until) = entry else {
                    return Err(Refusal::Certificate("is not for a node"));
                };
                certificate.check(&signed.head().signer.realm, key, until.filter(|_| !known), now).map(|()| line)
            }),
            _ => Err(Refusal::UnknownNode),
        };
        match result {
            Err(refusal) if refusal != Refusal::Revoked && self.is_open(clock) => Ok(NodeAdmission::Tolerated(refusal)),
            result => result.map(NodeAdmission::Line),
        }
    }

    /// When a node that is admitted now has to be admitted again, because its certificate or the open period ends.
    pub fn node_expires(&self, certificate: Option<&Certificate>, clock: Timestamp) -> Option<Timestamp> {
        let signed = self.signed()?;
        let now = signed.head().time(clock);
        let until = certificate.and_then(|certificate| certificate.until).filter(|until| now < *until);
        earlier(until, open_period(signed.list(), now).flatten())
    }

    /// When clients begin to refuse a node that has no line of its own, because its invite expires.
    pub fn node_unconfirmed_until(&self, key: PeerId, certificate: &Certificate) -> Option<Timestamp> {
        let list = self.signed().map(SignedList::list).filter(|list| list.by_key(key).is_none())?;
        match list.by_key(certificate.issuer)? {
            (_, Entry::Invite(_, _, InviteScope::Nodes, until)) => *until,
            _ => None,
        }
    }

    /// Whether there is a list and it is open.
    pub fn is_open(&self, clock: Timestamp) -> bool {
        self.signed().is_some_and(|signed| open_period(signed.list(), signed.head().time(clock)).is_some())
    }

    /// The line of the key that the certificate names as its issuer. That line may be missing because the invite has
    /// expired: the next change of the list removes expired invites.
    fn issuer<'a>(&self, list: &'a List, certificate: &Certificate) -> Result<(usize, &'a Entry), Refusal> {
        match list.by_key(certificate.issuer) {
            _ if self.is_revoked(certificate.issuer) => Err(Refusal::Revoked),
            Some((line, Entry::Unknown { .. })) => Err(Refusal::UnknownField(line)),
            found => found.ok_or(Refusal::Certificate("comes from an invite that has expired or is not in the list")),
        }
    }
}

/// Whether a client relies on where it comes from, and not on a login that a later list may have revoked.
fn is_admitted_by_origin(signed: &SignedList, claim: &Claim, origin: Origin) -> bool {
    let has_login = match claim {
        Claim::Anonymous => false,
        Claim::Key(key) => signed.list().by_key(*key).is_some() || *key == signed.head().signer(),
        _ => true,
    };
    origin == Origin::Owner || (origin == Origin::Loopback && !has_login)
}

impl List {
    /// The permissions of the client or certificate called `name`, without a login: the basis of `explain`.
    pub(crate) fn grant_of(&self, name: &Name, client_id: ClientId<'_>) -> Result<Grant, Refusal> {
        let invite = || self.get(&format!("invites.{}", self.invite_for(name)?));
        let role =
            || self.get(&format!("roles.{name}")).filter(|_| matches!(name.as_str(), LOCAL_ROLE | ANONYMOUS_ROLE));
        let id = format!("clients.{name}");
        match self.get(&id).or_else(invite).or_else(role) {
            Some((line, Entry::Role(..))) => grant(self, line, Holder::of_role(name, name), client_id),
            Some((line, Entry::Client(_, client))) => grant(self, line, Holder::of_line(name, client), client_id),
            Some(_) if self.revoked.contains(&Revoked::Name(name.clone())) => Err(Refusal::Revoked),
            Some((line, Entry::Invite(_, _, InviteScope::Role(role), _))) => {
                grant(self, line, Holder::of_role(name, role), client_id)
            }
            Some((line, _)) => Err(Refusal::UnknownField(line)),
            None if self.was_revoked(&id) => Err(Refusal::Revoked),
            None => Err(Refusal::UnknownName),
        }
    }

    /// Tells an operator whether the rules let a client do something, and which line decides.
    ///
    /// Ignores dates and `open`. Use it on a [draft](Access::draft), which has all revocations applied.
    pub fn explain<'a>(&self, client: impl Into<Who<'a>>, verb: Verb, subject: &Pattern) -> (bool, String) {
        let client = client.into();
        let permissions = self.permissions_of(client, ClientId::Any);
        let decision = decide(&permissions, verb, subject);
        let mut reasons = vec![decision.reason.to_string()];
        if let Reason::NotAllowed(_) = decision.reason {
            reasons.extend(permissions.allowed(verb).map(|(line, pattern)| Reason::Allowed(line, pattern).to_string()));
        }
        if decision.allowed && !decide(&self.permissions_of(client, ClientId::Of(None)), verb, subject).allowed {
            reasons.push("it depends on the MQTT client identifier".to_owned());
        }
        if decision.reason == Reason::Inbox {
            reasons.push(match verb {
                Verb::Publish => "a retained value needs one".to_owned(),
                _ => "a queue group needs one, and so does the SDK outside _INBOX.$".to_owned(),
            });
        }
        (decision.allowed, reasons.join("; ") + self.caveat(client))
    }

    /// Like [`explain`](Self::explain), for all that an operation needs.
    pub fn explain_operation<'a>(
        &self,
        client: impl Into<Who<'a>>,
        operation: Operation,
        target: Target<'_>,
    ) -> (bool, String) {
        let client = client.into();
        let mut reasons = Vec::new();
        let checked =
            self.permissions_of(client, ClientId::Any).walk(operation, target, &mut |verb, subject, decision| {
                let reason = format!("{verb} {subject}: {}", decision.reason);
                if !decision.allowed {
                    return Err(reason);
                }

                if decision.reason != Reason::Inbox && !reasons.contains(&reason) {
                    reasons.push(reason);
                }
                Ok(())
            });

        let caveat = self.caveat(client);
        let as_owner = self.permissions_of(client, ClientId::Any).grants(operation, Target { is_own: true, ..target });
        let exception = if as_owner { ", unless the login or its role has created this consumer" } else { "" };
        checked.map_or_else(|refusal| (false, refusal + exception + caveat), |()| (true, reasons.join("; ") + caveat))
    }

    fn caveat(&self, client: Who<'_>) -> &'static str {
        let uses_claims = self.user_named(client.name).is_some_and(|user| user.issuer.claims != ClaimRules::default());
        if uses_claims && client.claims.is_none() {
            "; its token's claims can change that: add --claim KEY=VAL"
        } else {
            ""
        }
    }

    /// Whether a deny rule applies to the action, or to some topics of a subscription. An additional allow rule would
    /// not override it. The arguments are those of [`explain`](Self::explain).
    pub fn denies(&self, client: &str, verb: Verb, subject: &Pattern) -> bool {
        let permissions = self.permissions_of(client.into(), ClientId::Any);
        match decide(&permissions, verb, subject).reason {
            Reason::Denied(..) | Reason::DeniedPrefix(..) => true,
            Reason::Allowed(..) => verb == Verb::Subscribe && permissions.needs_filter(subject),
            _ => false,
        }
    }

    /// What a line such as `clients.hall` or `roles.sensor` allows, to show it to an operator.
    pub fn permissions_on(&self, id: &str) -> Option<Permissions> {
        let (line, holder) = match self.get(id)? {
            (line, Entry::Client(name, client)) => (line, Holder::of_line(name, client)),
            (line, Entry::Role(name, ..)) => (line, Holder::of_role(name, name)),
            _ => return None,
        };
        Some(permissions(grant(self, line, holder, ClientId::Any).ok()?, None))
    }

    fn permissions_of(&self, client: Who<'_>, client_id: ClientId<'_>) -> Permissions {
        let Who { name: client, claims } = client;
        let user = self.user_named(client).map(|user| User { claims: claims.unwrap_or_default(), ..user });

        let grant = match (self.by_user(client), user) {
            (Some(Entry::Client(name, _)), _) => self.grant_of(name, client_id),
            (_, Some(user)) if user.ids(self).into_iter().any(|id| self.revoked.contains(&Revoked::Key(id))) => {
                Err(Refusal::Revoked)
            }
            (_, Some(user)) if claims.is_some() && !user.issuer.admits(user.claims) => Err(Refusal::WRONG_CLAIMS),
            (_, Some(user)) => user.grant(self, client_id),
            _ => client.parse().map_or(Err(Refusal::UnknownName), |name| self.grant_of(&name, client_id)),
        };
        permissions(grant.unwrap_or_else(Grant::Nothing), None)
    }
}

fn decide<'a>(permissions: &'a Permissions, verb: Verb, subject: &Pattern) -> Decision<'a> {
    let respelled = spelling::keys(subject.as_str());
    let subject = respelled.as_ref().unwrap_or(subject);

    let is_inbox = sinew_topic::is_inbox(subject.as_str());
    match verb {
        Verb::Subscribe if is_inbox => permissions.check_inbox(subject),
        Verb::Publish if is_inbox => permissions.check_reply(verb, subject.as_str()),
        Verb::Subscribe | Verb::Read => permissions.check_pattern(verb, subject, Extent::Covered),
        _ => permissions.check(verb, subject.as_str()),
    }
}

/// Admits a client that has neither a line nor a certificate. `key` is `None` for a client of another protocol.
fn check_unlisted(
    list: &List,
    key: Option<PeerId>,
    client_id: ClientId<'_>,
    origin: Origin,
) -> Result<Permissions, Refusal> {
    let role = |name: &str, applies: bool| list.get(&format!("roles.{name}")).filter(|_| applies);
    match role(LOCAL_ROLE, origin == Origin::Loopback).or_else(|| role(ANONYMOUS_ROLE, key.is_none())) {
        _ if origin == Origin::Owner => Ok(permissions(Grant::Everything, key)),
        Some((line, Entry::Role(_, _, false))) if origin == Origin::Plaintext => Err(Refusal::Plaintext(line)),
        Some((line, Entry::Role(name, ..))) => {
            Ok(permissions(grant(list, line, Holder::of_role(name, name), client_id)?, key))
        }
        _ => Err(key.map_or(Refusal::WrongLogin, Refusal::UnknownKey)),
    }
}

pub(crate) fn permissions(grant: Grant, id: Option<PeerId>) -> Permissions {
    Permissions {
        grant,
        id,
        open: false,
        misses_claims: false,
        expires: None,
        claim: Claim::Invalid,
        origin: Origin::Plaintext,
        client_id: None,
        listener: None,
    }
}

/// `Some` while the list is open, with the end of that period if it has one.
fn open_period(list: &List, now: Timestamp) -> Option<Option<Timestamp>> {
    match list.get("open")? {
        (_, Entry::Open(until)) if until.is_none_or(|until| now < until) => Some(*until),
        _ => None,
    }
}

fn earlier(a: Option<Timestamp>, b: Option<Timestamp>) -> Option<Timestamp> {
    a.into_iter().chain(b).min()
}
