//! Turns the flags of an access command into a connection to the realm.

use anyhow::Result;
use sinew_access::RealmKey;
use sinew_link::Identity;

use crate::cli::{Common, OperatorFlags};
use crate::commands::local;
use crate::exit::usage;
use crate::operator::change::Operator;
use crate::operator::key_file::{KeyFile, hosts_or};
use crate::operator::session::{Connector, DOUBT, Session};
use crate::output::Output;

pub(super) struct Invocation {
    pub(super) flags: OperatorFlags,
    pub(super) common: Common,
    pub(super) output: Output,
}

impl Invocation {
    /// Connects to change the list, which needs the realm key.
    pub(super) async fn operator(&self) -> Result<Operator> {
        self.operator_with(self.realm_key()?).await
    }

    pub(super) fn realm_key(&self) -> Result<KeyFile> {
        self.key_file()?.ok_or_else(|| self.no_key())
    }

    pub(super) async fn operator_with(&self, file: KeyFile) -> Result<Operator> {
        let session = Connector::with_key(&file, &self.common)?.connect().await?;
        anyhow::ensure!(!session.is_doubtful(), "nothing was changed: {DOUBT}");
        Ok(Operator { file, session, yes: self.flags.yes, output: self.output })
    }

    /// Like [`Invocation::operator`], but lets the user vouch for a [doubtful](Session::is_doubtful) list.
    pub(super) async fn vouching_operator(&self) -> Result<Operator> {
        let file = self.realm_key()?;
        let mut session = Connector::with_key(&file, &self.common)?.connect().await?;

        if session.is_doubtful() {
            let (version, date) = (session.signed().list().version(), session.signed().head().note().at);
            let question = format!(
                "The node has version {version} of the access list, signed at {date}. Logins that were revoked later \
                 would work again. Is that the newest version?"
            );
            crate::operator::prompt::confirm(self.flags.yes, &question)?;

            let mut connector = Connector::with_key(&file, &self.common)?;
            connector.trusts_node = true;
            session = connector.connect().await?;
        }
        Ok(Operator { file, session, yes: self.flags.yes, output: self.output })
    }

    /// Connects to read the list: with the realm key, or else through the socket of this host's node.
    pub(super) async fn reader(&self) -> Result<Session> {
        if let Some(file) = self.key_file()? {
            let session = Connector::with_key(&file, &self.common)?.connect().await?;
            if session.is_doubtful() {
                self.output.say_always(format_args!("warning: {DOUBT}"));
            }
            return Ok(session);
        }
        let is_meant = |name: &str| self.common.realm.as_deref().is_none_or(|named| named == name);
        let local = local::joined_node().filter(|(realm, _)| self.common.server.is_empty() && is_meant(realm.name()));
        let (realm, socket) = local.ok_or_else(|| self.no_key())?;
        Connector::new(realm, Identity::generate(), vec![socket], self.common.timeout()).connect().await
    }

    /// The file for a new realm key. It is not written yet.
    pub(super) fn new_key_file(&self, key: RealmKey, at: &[String]) -> Result<KeyFile> {
        let path = KeyFile::path(self.flags.realm_key.as_deref(), key.realm().name())?;
        let servers = self.common.named_servers().iter().map(ToString::to_string).collect();
        Ok(KeyFile { path, key, nodes: hosts_or(at, &[])?, servers })
    }

    fn key_file(&self) -> Result<Option<KeyFile>> {
        let (given, identity) = (self.flags.realm_key.as_deref(), self.common.identity.as_deref());
        let given = given.or_else(|| identity.filter(|path| KeyFile::is_at(path)));
        let file = KeyFile::find(given, self.common.realm.as_deref())?;
        if let (None, Some(identity)) = (given, identity) {
            let key = file.as_ref().map(|file| format!("; using {}", file.path.display())).unwrap_or_default();
            self.output.say(format_args!(
                "ignoring {}, since clients cannot read or change the list{key}",
                identity.display()
            ));
        }
        Ok(file)
    }

    fn no_key(&self) -> anyhow::Error {
        let name = self.common.realm.as_deref().unwrap_or("NAME");
        let path = KeyFile::path(None, name).map(|path| format!(" at {}", path.display())).unwrap_or_default();
        usage(format!(
            "there is no realm key{path}. Run this as the user who created the realm, or add --realm-key FILE\n  \
             to create a realm:     sinew realm new {name} --at HOST1,HOST2\n  \
             to replace a lost key: sinew realm recover {name} --at HOST1,HOST2"
        ))
    }
}
