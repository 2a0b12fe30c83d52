//! Edits of a list. They keep the order of lines and all comments, except a comment on a removed line.

use std::sync::Arc;

use sinew_wire::PeerId;

use crate::entry::{ANONYMOUS_ROLE, Client, Entry, InviteScope, Line, Revoked, Rotation};
use crate::error::{Error, ensure, invalid};
use crate::issuer::tls_id;
use crate::list::List;
use crate::rules::Rules;
use crate::text::{Name, Timestamp};

impl Client {
    /// The client's line in a list.
    pub fn line(&self, name: &Name) -> String {
        let mut fields = vec![self.credential.to_string()];
        fields.extend(self.previous().map(|previous| format!("previous = {{ {previous} }}")));
        fields.extend(self.rotation.iter().map(|rotation| format!("login_id = \"{}\"", rotation.login_id)));
        fields.extend(self.user.as_deref().map(|user| format!("user = {}", toml::Value::from(user))));
        fields.extend(self.role.iter().map(|role| format!("role = \"{role}\"")));
        fields.extend(self.rules.fields());
        fields.extend(self.plain.then(|| "plain = true".to_owned()));
        format!("clients.{name} = {{ {} }}", fields.join(", "))
    }
}

impl List {
    /// Adds a client, or replaces its permissions and password. Fails if the credential is revoked, or would replace a
    /// key or another kind of login. A client whose credential stays also keeps its [`Client::rotation`], and one
    /// that gets another password keeps its id.
    pub fn grant(&self, name: &Name, client: &Client) -> Result<Self, Error> {
        self.grant_all(&[(name.clone(), client.clone())])
    }

    /// [Grants](Self::grant) many clients, and validates the list only once.
    pub fn grant_all(&self, clients: &[(Name, Client)]) -> Result<Self, Error> {
        let mut lines = self.lines.clone();
        for (name, client) in clients {
            let id = format!("clients.{name}");
            let mut client = client.clone();
            self.check_not_revoked(client.credential.id(name))?;
            match self.get(&id) {
                Some((_, Entry::Client(_, old))) if old.credential == client.credential => {
                    client.rotation.clone_from(&old.rotation);
                }
                Some((_, Entry::Client(_, old))) if old.credential.is_password() && client.credential.is_password() => {
                    client.rotation = Some(Box::new(Rotation { login_id: old.id(name), previous: None }));
                }
                Some((_, Entry::Client(_, old))) if old.rotation.is_some() => return Err(has_other_key(&id)),
                _ => self.check_key(&id, client.credential.id(name))?,
            }
            put(&mut lines, Line::parse(&(client.line(name) + self.comment(&id)))?);
        }
        Self::from_lines(lines)
    }

    /// `rules`, with the fields `via`, `explicit` and `replies` of the line `id` and of the roles that it includes.
    /// No flag of a command sets these fields, so a command that replaces the line must not drop them.
    #[must_use]
    pub fn with_terms_of(&self, id: &str, mut rules: Rules) -> Rules {
        let rules_of = |id: &str| self.get(id)?.1.rules();
        if let Some(old) = rules_of(id) {
            let parts = old.included.iter().filter_map(|role| rules_of(&format!("roles.{role}")));
            rules.keep_terms(&parts.fold(old.terms.clone(), |terms, part| terms.inherit(&part.terms)));
        }
        rules
    }

    /// `wanted`, with a number added if a node's line has that name. Nodes choose their own names, so these may repeat.
    pub fn free_node_name(&self, wanted: &Name) -> Result<Name, Error> {
        let (mut name, mut suffix) = (wanted.clone(), 1);
        while self.get(&format!("nodes.{name}")).is_some() {
            suffix += 1;
            name = format!("{wanted:.27}-{suffix}").parse()?;
        }
        Ok(name)
    }

    /// Adds a node. Fails if the key is revoked, or the name has another one.
    pub fn add_node(&self, name: &Name, key: PeerId) -> Result<Self, Error> {
        self.set_keyed(&format!("nodes.{name}"), key, &format!("key = \"{key}\""))
    }

    /// Adds the public key of an invite. Fails if the key is revoked, or the name has another one.
    pub fn add_invite(
        &self,
        name: &Name,
        key: PeerId,
        scope: &InviteScope,
        until: Option<Timestamp>,
    ) -> Result<Self, Error> {
        let scope = match scope {
            InviteScope::Nodes => "nodes = true".to_owned(),
            InviteScope::Role(role) => format!("role = \"{role}\""),
        };
        let until = until.map(|until| format!(", until = {until}")).unwrap_or_default();
        self.set_keyed(&format!("invites.{name}"), key, &format!("key = \"{key}\", {scope}{until}"))
    }

    /// Adds or replaces a role.
    pub fn role(&self, name: &Name, rules: &Rules) -> Result<Self, Error> {
        self.set(&format!("roles.{name}"), &format!("{{ {} }}", rules.fields().join(", ")))
    }

    /// Adds or replaces the role for NATS, MQTT and HTTP clients without a login. `plain` admits them without TLS.
    pub fn anonymous_role(&self, rules: &Rules, plain: bool) -> Result<Self, Error> {
        let mut fields = rules.fields();
        fields.extend(plain.then(|| "plain = true".to_owned()));
        self.set(&format!("roles.{ANONYMOUS_ROLE}"), &format!("{{ {} }}", fields.join(", ")))
    }

    /// Gives a role to every verified TLS certificate whose name has no line.
    pub fn certificate_issuer(&self, name: &Name, role: &Name) -> Result<Self, Error> {
        self.set(&format!("issuers.{name}"), &format!("{{ tls = true, role = \"{role}\" }}"))
    }

    /// Opens the realm to every key that is not revoked, until the date or [`close`](Self::close).
    pub fn open(&self, until: Option<Timestamp>) -> Result<Self, Error> {
        self.set("open", &until.map_or_else(|| "true".to_owned(), |until| until.to_string()))
    }

    /// Enforces the list again.
    pub fn close(&self) -> Result<Self, Error> {
        self.without(|line| line.id == "open")
    }

    /// Revokes `target` permanently and removes its line. `target` is a key, the name of a line (`hall` or
    /// `clients.hall`), the name of a client certificate, or `ISSUER:USER`.
    /// Fails if a name is unknown or ambiguous.
    ///
    /// A node with a line is [expelled](Self::expel). [`Access::revoke`](crate::Access::revoke) also finds nodes that
    /// have only a certificate.
    pub fn revoke(&self, target: &str, at: Timestamp) -> Result<Self, Error> {
        if let Some(user) = self.user_named(target) {
            // Retained values know a user only by the id that it has on each line.
            let was = toml::Value::from(target);
            let line = |id| Line::parse(&format!("revoked.{id} = {{ was = {was}, at = {at} }}")).map(Arc::new);
            return self.with_revocations(&user.ids(self).into_iter().map(line).collect::<Result<Vec<_>, _>>()?);
        }

        let subject = self.resolve(target)?;
        let Revoked::Key(key) = subject else { return self.add_revocations([subject], at) };
        match self.by_key(key) {
            Some((_, Entry::Node(..))) => self.expel(key, at),
            // The line has been blocking certificates with its name, which must not become valid now.
            Some((_, Entry::Client(name, client))) => {
                let of_invite = self.invite_for(name).map(|_| Revoked::Name(name.clone()));
                let login = client.user.as_deref().unwrap_or_else(|| name.as_str());
                let of_tls = self.tls_issuer().map(|_| Revoked::Key(tls_id(login)));
                let own = client.ids(name).into_iter().map(Revoked::Key);
                self.add_revocations(own.chain(of_invite).chain(of_tls), at)
            }
            _ => self.add_revocations([subject], at),
        }
    }

    /// Revokes a node and every shared invite for nodes, since the node could use one to return with a new key.
    ///
    /// This shuts out all nodes that have only a certificate of such an invite: [add](Self::add_node) those that should stay.
    pub fn expel(&self, node: PeerId, at: Timestamp) -> Result<Self, Error> {
        let invites = self.entries().filter(|(_, entry)| matches!(entry, Entry::Invite(_, _, InviteScope::Nodes, _)));
        let shared = invites.filter_map(|(_, entry)| entry.key()).filter(|key| !self.is_device_invite(*key));
        self.add_revocations(shared.chain([node]).map(Revoked::Key), at)
    }

    pub(crate) fn resolve(&self, target: &str) -> Result<Revoked, Error> {
        let ids = ["", "clients.", "nodes.", "invites."].map(|section| format!("{section}{target}"));
        let found: Vec<_> = ids.iter().filter_map(|id| Some((id, self.get(id)?.1.key()?))).collect();
        match (found.as_slice(), target.parse()) {
            ([(_, key)], _) => Ok(Revoked::Key(*key)),
            ([(first, _), (second, _), ..], _) => Err(invalid!("{target} is ambiguous: write {first} or {second}")),
            ([], Ok(Revoked::Key(key))) => Ok(Revoked::Key(key)),
            ([], Ok(Revoked::Name(name))) if self.invite_for(&name).is_some() => Ok(Revoked::Name(name)),
            _ => Err(invalid!("{target:?} is not a key, nor the name of a client, node, invite or certificate")),
        }
    }

    fn add_revocations(&self, subjects: impl IntoIterator<Item = Revoked>, at: Timestamp) -> Result<Self, Error> {
        let line = |subject| {
            let old = match subject {
                Revoked::Key(key) => self.by_key(key).and_then(|(number, _)| self.line(number)),
                Revoked::Name(_) => None,
            };
            let was = old.map(|old| format!("was = \"{}\", ", old.id)).unwrap_or_default();
            let comment = old.map_or("", |old| old.comment());
            let entry = format!("revoked.{subject} = {{ {was}at = {at} }}");
            // A comment that no longer fits on the line must not prevent the revocation.
            Line::parse(&format!("{entry}{comment}")).or_else(|_| Line::parse(&entry)).map(Arc::new)
        };
        self.with_revocations(&subjects.into_iter().map(line).collect::<Result<Vec<_>, _>>()?)
    }

    /// Appends the revocations among `source` that the list lacks, and removes the line of every revoked key.
    pub(crate) fn with_revocations<'a>(&self, source: impl IntoIterator<Item = &'a Arc<Line>>) -> Result<Self, Error> {
        let (mut lines, mut revoked) = (self.lines.clone(), self.revoked.clone());
        for line in source {
            if matches!(&line.entry, Entry::Revoked(subject) if revoked.insert(subject.clone())) {
                lines.push(line.clone());
            }
        }
        lines.retain(|line| line.entry.keys().into_iter().all(|key| !revoked.contains(&Revoked::Key(key))));
        Self::from_lines(lines)
    }

    fn set_keyed(&self, id: &str, key: PeerId, fields: &str) -> Result<Self, Error> {
        self.check_key(id, key)?;
        self.set(id, &format!("{{ {fields} }}"))
    }

    pub(crate) fn set_client(&self, name: &Name, client: &Client) -> Result<Self, Error> {
        let mut lines = self.lines.clone();
        put(&mut lines, Line::parse(&(client.line(name) + self.comment(&format!("clients.{name}"))))?);
        Self::from_lines(lines)
    }

    pub(crate) fn check_not_revoked(&self, key: PeerId) -> Result<(), Error> {
        ensure!(!self.revoked.contains(&Revoked::Key(key)), "{key} is revoked permanently: use a new key");
        Ok(())
    }

    fn check_key(&self, id: &str, key: PeerId) -> Result<(), Error> {
        self.check_not_revoked(key)?;
        let same_key = self.get(id).is_none_or(|(_, old)| old.key() == Some(key));
        if same_key { Ok(()) } else { Err(has_other_key(id)) }
    }

    fn comment(&self, id: &str) -> &str {
        self.get(id).and_then(|(number, _)| self.line(number)).map_or("", |old| old.comment())
    }

    pub(crate) fn set(&self, id: &str, value: &str) -> Result<Self, Error> {
        let comment = self.comment(id);
        let mut lines = self.lines.clone();
        put(&mut lines, Line::parse(&format!("{id} = {value}{comment}"))?);
        Self::from_lines(lines)
    }

    pub(crate) fn without(&self, remove: impl Fn(&Line) -> bool) -> Result<Self, Error> {
        Self::from_lines(self.lines.iter().filter(|line| !remove(line)).cloned().collect())
    }
}

fn has_other_key(id: &str) -> Error {
    invalid!("{id} exists with another key or login: choose another name, or first run sinew revoke {id}")
}

/// Replaces the line with the same id, or inserts `new` after the last line of its section, or at the end.
pub(crate) fn put(lines: &mut Vec<Arc<Line>>, new: Line) {
    if let Some(old) = lines.iter_mut().find(|line| line.id == new.id) {
        *old = Arc::new(new);
    } else {
        let last = lines.iter().rposition(|line| !line.id.is_empty() && line.section() == new.section());
        lines.insert(last.map_or(lines.len(), |last| last + 1), Arc::new(new));
    }
}
