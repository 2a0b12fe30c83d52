//! Hands a new password or identity to the operator.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::Name;
use sinew_client::PeerId;
use sinew_link::Identity;

use crate::exit::usage;
use crate::operator::files;

/// The command's result for a generated password.
pub(super) fn password(name: &Name, user: Option<&str>, secret: &str) -> (Value, String) {
    let (user, token) = (user.unwrap_or(name.as_str()), format!("{name}.{secret}"));
    let text = format!("user      {user}\npassword  {secret}\ntoken     {token}");
    (json!({ "name": name.as_str(), "secret": secret, "token": token }), text)
}

/// Writes the identity file, and returns the command's result. Only the file of a revoked key is overwritten.
pub(super) fn save(
    name: &Name,
    identity: &Identity,
    path: &Path,
    suggests_peer: bool,
    is_revoked: impl Fn(PeerId) -> bool,
) -> Result<(Value, String)> {
    let (shown, key) = (path.display(), identity.peer_id().to_string());
    if path == Path::new("-") {
        let text = identity.reveal();
        return Ok((json!({ "name": name.as_str(), "key": key, "identity": text }), text.trim_end().to_owned()));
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
    Ok((json!({ "name": name.as_str(), "key": key, "file": path }), text))
}
