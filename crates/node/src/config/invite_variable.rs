//! The variable `SINEW_INVITE`, which `sinew grant` uses too. A node takes it only if it can be meant for nothing else.

use sinew_access::{InviteFile, JoinFile};

use super::Settings;
use super::invite::Given;
use crate::access::read_join_text;

pub(super) const NAME: &str = "SINEW_INVITE";

/// Why the node does not take the variable. The text never quotes the value.
pub(super) enum Unusable {
    /// It is an invite, but not for this node.
    Foreign(String),
    /// It cannot be read, so it may have been meant for this node.
    Broken(String),
}

/// Whether the variable becomes the setting `invite`.
pub(super) fn applies(value: &str, settings: &Settings) -> Result<bool, Unusable> {
    let JoinFile { invite, .. } = match Given::parse(value) {
        Ok(Given::Text(file)) => *file,
        Ok(Given::Path(path)) => {
            let text =
                read_join_text(&path).map_err(|error| Unusable::Broken(format!("its file cannot be read: {error}")))?;
            parse(&text, "its file is not a join file")?
        }
        Err(_) => parse(value, "it is neither a join file nor the path of a file that exists")?,
    };

    if settings.has_invite() {
        // A node with a data directory keeps a copy, so it finds the same invite twice from its second start on.
        let own = settings.join_text().or_else(|| read_join_text(&settings.join_path()?).ok()?.parse().ok());
        if own.is_some_and(|own| own.invite.reveal() == invite.reveal()) {
            return Ok(false);
        }
        return Err(Unusable::Foreign("this node has joined a realm already".to_owned()));
    }

    let (invited, configured) = (invite.realm().name(), &settings.realm);
    if configured != invited && *configured != Settings::default().realm {
        let reason = format!("it invites to realm {invited:?}, but the setting realm is {configured:?}");
        return Err(Unusable::Foreign(reason));
    }
    Ok(true)
}

/// `unrelated` is the error for a text that has no trace of an invite.
fn parse(text: &str, unrelated: &str) -> Result<JoinFile, Unusable> {
    text.parse::<JoinFile>().map_err(|error| {
        if text.parse::<InviteFile>().is_ok() {
            Unusable::Foreign("it holds an invite for clients, and no invite for nodes".to_owned())
        } else if text.contains("sinew1") {
            Unusable::Broken(error.to_string())
        } else {
            Unusable::Broken(unrelated.to_owned())
        }
    })
}
