//! The variable `SINEW_INVITE`, which `sinew grant` uses too. A node takes it only if it can be meant for nothing else.

use sinew_access::JoinFile;

use super::invite::Given;
use super::{Config, Settings};
use crate::access::read_join_text;

pub(super) const NAME: &str = "SINEW_INVITE";

/// Whether the variable becomes the setting `invite`. The error says why it is ignored, and never quotes the value.
pub(super) fn applies(value: &str, settings: &Settings) -> Result<bool, String> {
    let file = match Given::parse(value) {
        Ok(Given::Text(file)) => Some(*file),
        Ok(Given::Path(path)) => {
            let text = read_join_text(&path).map_err(|error| format!("its file cannot be read: {error}"))?;
            text.parse().ok()
        }
        Err(_) => None,
    };
    let JoinFile { invite, .. } = file.ok_or_else(|| "it holds no invite for nodes".to_owned())?;

    if settings.has_invite() {
        // A node with a data directory keeps a copy, so it finds the same invite twice from its second start on.
        let own = settings.join_text().or_else(|| read_join_text(&settings.join_path()?).ok()?.parse().ok());
        if own.is_some_and(|own| own.invite.reveal() == invite.reveal()) {
            return Ok(false);
        }
        return Err("this node has joined a realm already".to_owned());
    }

    let (invited, configured) = (invite.realm().name(), &settings.realm);
    if configured != invited && *configured != Config::default().realm {
        return Err(format!("it invites to realm {invited:?}, but the setting realm is {configured:?}"));
    }
    Ok(true)
}
