//! The address and token of an admin server.

use std::path::Path;

use sinew_client::defaults::contexts::Token;
use sinew_observe::api::Failure;

use crate::exit::{Code, failure};

/// Where `sinew up` has its admin server.
pub(crate) const DEFAULT_ADDRESS: &str = "127.0.0.1:4600";

/// The admin server of one node.
#[derive(Debug)]
pub(crate) struct Admin {
    /// `host:port`, or `unix://PATH` for an embedded node.
    pub(crate) address: String,
    pub(crate) token: Option<Token>,
}

impl Admin {
    pub(crate) fn socket(&self) -> Option<&Path> {
        self.address.strip_prefix("unix://").map(Path::new)
    }
}

/// Turns status 401 or 403 into an error that says what to do.
pub(super) fn refused(admin: &Admin, status: u16, body: &str) -> Option<anyhow::Error> {
    match status {
        401 => Some(unauthorized(admin)),
        403 => {
            let answer: Failure = serde_json::from_str(body).unwrap_or_default();
            let reason = if answer.error.is_empty() { "status 403" } else { &answer.error };
            let advice = "use the node's own address in --admin, or give its token with --admin-token";
            Some(failure(Code::Denied, format!("refuses: {reason}; {advice}")))
        }
        _ => None,
    }
}

pub(super) fn unauthorized(admin: &Admin) -> anyhow::Error {
    let words = match admin.token {
        None => {
            "asks for its admin token: give it with --admin-token or SINEW_ADMIN_TOKEN; it is the setting admin_token of \
             the node, or in the file admin-token of its data directory. On the node's host, its own user and root need none"
        }
        Some(_) => {
            "does not take this admin token: --admin-token or SINEW_ADMIN_TOKEN has to be the setting admin_token of the \
             node, or what is in the file admin-token of its data directory"
        }
    };
    failure(Code::Denied, words)
}
