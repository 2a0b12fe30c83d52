//! Hands a new password or identity to the operator.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::Name;
use sinew_client::PeerId;
use sinew_link::Identity;

use crate::exit::{Code, usage};
use crate::operator::files;
use crate::operator::outcome::Outcome;
use crate::output::Output;

/// The result of a command that has made a password or key.
pub(super) struct NewLogin {
    pub(super) fields: Value,
    pub(super) text: String,
    /// Whether the secret is in this result, and nowhere else.
    pub(super) has_secret: bool,
}

impl NewLogin {
    /// `remedy` says how to get a new secret, if this one cannot be written.
    pub(super) async fn print(&self, outcome: &Outcome, output: Output, remedy: &str) -> Result<Code> {
        match self.has_secret {
            true => outcome.print_secret(output, &self.fields, &self.text, remedy).await,
            false => outcome.print_with(output, &self.fields, &self.text),
        }
    }
}

/// The command's result for a generated password.
pub(super) fn password(name: &Name, user: Option<&str>, secret: &str) -> NewLogin {
    let (user, token) = (user.unwrap_or(name.as_str()), format!("{name}.{secret}"));
    let text = format!("user      {user}\npassword  {secret}\ntoken     {token}");
    NewLogin { fields: json!({ "name": name.as_str(), "secret": secret, "token": token }), text, has_secret: true }
}

/// Writes the identity file, and returns the command's result. Only the file of a revoked key is overwritten.
pub(super) fn save(
    name: &Name,
    identity: &Identity,
    path: &Path,
    suggests_peer: bool,
    is_revoked: impl Fn(PeerId) -> bool,
) -> Result<NewLogin> {
    let (shown, key) = (path.display(), identity.peer_id().to_string());
    if path == Path::new("-") {
        let text = identity.reveal();
        let fields = json!({ "name": name.as_str(), "key": key, "identity": text });
        return Ok(NewLogin { fields, text: text.trim_end().to_owned(), has_secret: true });
    }
    match Identity::load(path).map(|old| old.peer_id()) {
        Ok(old) if is_revoked(old) => files::replace(path, &identity.reveal())?,
        Ok(old) if suggests_peer => {
            return Err(usage(format!("{shown} exists: admit its key with --peer {old}, or choose a file with --out")));
        }
        _ if path.exists() => return Err(usage(format!("{shown} exists: choose another file with --out"))),
        _ => files::create(path, &identity.reveal())?,
    }
    let names_no_node = identity.profile().is_some_and(|profile| profile.servers.is_empty());
    let server = if names_no_node { " --server quic://HOST" } else { "" };
    let text = format!("wrote {shown}; keep it secret, and connect with --identity {shown}{server}");
    Ok(NewLogin { fields: json!({ "name": name.as_str(), "key": key, "file": path }), text, has_secret: false })
}
