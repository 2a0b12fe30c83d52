//! Translates `mosquitto.conf`, with the defaults of Mosquitto 2.

mod acl;
mod config;
mod plugins;
mod users;

use crate::files::{File, Files};
use crate::listeners::{self, Protocol};
use crate::place::Error;
use crate::plan::Plan;

/// Options that nats-server does not have.
pub(crate) const TYPICAL_KEYS: [&str; 9] = [
    "listener",
    "bind_address",
    "allow_anonymous",
    "password_file",
    "acl_file",
    "include_dir",
    "per_listener_settings",
    "persistence",
    "log_dest",
];

pub(crate) fn translate(main: &File, files: &mut Files<'_>, plan: &mut Plan) -> Result<(), Error> {
    let entrances = config::read(main, files, plan)?;
    users::translate(&entrances, main.whole(), files, plan)?;
    let readable = entrances.iter().filter(|entrance| entrance.listener.scheme() == "mqtt");
    let best = readable.min_by_key(|entrance| (entrance.listener.interface.is_some(), entrance.anonymous().is_none()));
    plan.broker = best.map(|entrance| entrance.listener.local_address());

    let listeners: Vec<_> = entrances.into_iter().map(|entrance| entrance.listener).collect();
    listeners::translate(&listeners, files, plan)?;
    let has_origins = plan.settings.iter().any(|setting| setting.key == "http.origins");
    if !has_origins && listeners.iter().any(|listener| listener.protocol == Protocol::WebSocket) {
        // Without `websockets_origin`, Mosquitto accepts pages of any origin.
        plan.require("http.origins", vec!["*"]);
    }
    Ok(())
}
