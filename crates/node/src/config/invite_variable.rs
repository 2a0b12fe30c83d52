//! The variable `SINEW_INVITE`, which `sinew grant` uses too. A node takes it only if it can be meant for nothing else.

use sinew_access::{InviteFile, JoinFile};

use super::Settings;
use super::invite::Given;
use crate::access::read_join_text;

pub(super) const NAME: &str = "SINEW_INVITE";

/// Whether the variable becomes the setting `invite`. The error says why it is ignored, and never quotes the value.
pub(super) fn applies(value: &str, settings: &Settings) -> Result<bool, String> {
    let JoinFile { invite, .. } = match Given::parse(value) {
        Ok(Given::Text(file)) => *file,
        Ok(Given::Path(path)) => {
            let text = read_join_text(&path).map_err(|error| format!("its file cannot be read: {error}"))?;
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
        return Err("this node has joined a realm already".to_owned());
    }

    let (invited, configured) = (invite.realm().name(), &settings.realm);
    if configured != invited && *configured != Settings::default().realm {
        return Err(format!("it invites to realm {invited:?}, but the setting realm is {configured:?}"));
    }
    Ok(true)
}

/// `unrelated` is the error for a text that has no trace of an invite.
fn parse(text: &str, unrelated: &str) -> Result<JoinFile, String> {
    text.parse::<JoinFile>().map_err(|error| {
        if text.parse::<InviteFile>().is_ok() {
            "it holds an invite for clients, and no invite for nodes".to_owned()
        } else if text.contains("sinew1") {
            error.to_string()
        } else {
            unrelated.to_owned()
        }
    })
}
