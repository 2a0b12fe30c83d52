//! Hints for likely typing mistakes. They are never errors, because the names are valid.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use sinew_client::Client;
use sinew_node::{ADMIN_PORT, DEFAULT_PORT, MESH_PORT, StartError, StorageError};

use crate::cli::KeyPath;
use crate::output::Output;

/// How long a command may wait for the store, only to give a hint.
pub(super) const LOOKUP: Duration = Duration::from_millis(500);

/// The arguments that take patterns, and whether those outlast the command. The access list checks its own.
const PATTERN_ARGUMENTS: [(&str, bool); 5] =
    [("topics", true), ("send", true), ("receive", true), ("patterns", false), ("pattern", false)];

/// It shares no port with a node that has the defaults.
const SECOND_NODE: &str = "sinew up --data-dir second --listen quic://127.0.0.1:4410,tls://127.0.0.1:4410,\
    http://127.0.0.1:4710 --mesh 127.0.0.1:4510 --admin 127.0.0.1:4610";

/// Warns of mistyped patterns on the command line. A lasting one fails without a sign, so scripts are told too.
pub(super) fn check_patterns(mut matches: &ArgMatches, output: Output) {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }

    for (id, lasts) in PATTERN_ARGUMENTS {
        let values = matches.try_get_many::<String>(id).ok().flatten();
        let patterns: Vec<_> = values.into_iter().flatten().cloned().collect();
        match of_patterns(&patterns) {
            Some(hint) if lasts => output.say(format_args!("warning: {hint}")),
            Some(hint) => output.hint(hint),
            None => {}
        }
    }

    // A slash alone is common in keys.
    let keys = matches.try_get_one::<KeyPath>("keys").ok().flatten().filter(|keys| keys.key.contains(['#', '+']));
    if let Some(hint) = keys.and_then(|keys| of_levels(&keys.key)) {
        output.hint(hint);
    }
}

/// A hint for a stream's name that was typed in place of one of its topics.
pub(super) async fn of_stream_name(client: &Client, name: &str) -> Option<String> {
    if name.contains(['.', '*', '>']) {
        return None;
    }

    // A listing, because asking for a stream that the login may not read would be logged as a denial.
    let stream = client.streams().await.ok()?.into_iter().find(|stream| stream.config.name == name)?;
    let topics = stream.config.topics;
    let stores_it = topics.iter().any(|pattern| [name, "*", ">"].contains(&pattern.as_str()));
    if stores_it {
        return None;
    }

    // A mirror lists the topics of its origin, but these topics lead only to the origin.
    for topic in &topics {
        if client.streams_for(topic).await.ok()?.iter().any(|found| found.config.name == name) {
            return Some(format!("{name} is the name of a stream, whose topics are '{}'", topics.join("', '")));
        }
    }
    Some(format!("{name} is a stream that only copies from other streams; read it with `sinew stream export {name}`"))
}

/// A hint for patterns in another system's syntax, or for a `*` that the shell expanded to file names.
fn of_patterns(patterns: &[String]) -> Option<String> {
    if patterns.len() > 1 && patterns.iter().all(|pattern| Path::new(pattern).exists()) {
        return Some("these are the names of files here: quote the pattern, or the shell replaces the *".to_owned());
    }
    patterns.iter().find_map(|pattern| of_levels(pattern))
}

/// Suggests the Sinew spelling of a name with MQTT or AMQP separators and wildcards.
pub(super) fn of_levels(name: &str) -> Option<String> {
    let meant = sinew_topic::from_mqtt_syntax(name)?;
    Some(format!("{name}: levels are separated by dots, and the wildcards are * and >: did you mean '{meant}'?"))
}

/// The purpose of a port. Each has a default range of 100, for `up --nodes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Clients,
    Nodes,
    Admin,
}

impl Port {
    const ALL: [(Self, u16, &str); 3] = [
        (Self::Clients, DEFAULT_PORT, "for clients"),
        (Self::Nodes, MESH_PORT, "for other nodes"),
        (Self::Admin, ADMIN_PORT, "the admin server"),
    ];

    /// Names the right port if `tried` is a default port for another purpose.
    pub(super) fn instead_of(self, tried: u16) -> Option<String> {
        let (_, wanted, duty) = Self::ALL.into_iter().find(|(port, ..)| *port == self)?;
        let (found, first, other) =
            Self::ALL.into_iter().find(|(_, first, _)| (*first..first + 100).contains(&tried))?;
        let right = wanted + (tried - first);
        (found != self)
            .then(|| format!("port {tried} is {other} unless configured otherwise, and port {right} is {duty}"))
    }
}

/// Adds the next step if a port or the data directory is taken, or if the directory belongs to another user.
pub(super) fn of_start(error: StartError) -> anyhow::Error {
    let advice = match error {
        StartError::Storage(StorageError::InUse { .. }) => {
            return anyhow::anyhow!("{error}, or start a separate one:\n  {SECOND_NODE}");
        }
        StartError::Storage(StorageError::Directory { ref source, .. })
            if source.kind() == ErrorKind::PermissionDenied =>
        {
            let user = rustix::process::geteuid().as_raw();
            return anyhow::anyhow!("{error}; the node runs as the user {user}, who must own that directory");
        }
        StartError::Admin { .. } | StartError::Listen(_) | StartError::Mesh(_) => {
            "if that is a node, stop it, or give this one its own --listen, --mesh and --admin"
        }
        StartError::Protocol { .. } => "stop that one, or name another port with --listen",
        _ => return error.into(),
    };

    if error.is_address_taken() { anyhow::anyhow!("{error}; {advice}") } else { error.into() }
}

/// A topic that nobody listens to.
pub(super) fn of_unheard(topic: &str) -> String {
    let order = if topic.parse::<f64>().is_ok() { ": the topic comes first, then the payload" } else { "" };
    format!("nobody listens to {topic}{order}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_names_the_right_port() {
        let words = |port: Port, tried| port.instead_of(tried).unwrap_or_default();
        let clients = "port 4501 is for other nodes unless configured otherwise, and port 4401 is for clients";
        assert_eq!(words(Port::Clients, 4501), clients);
        assert!(words(Port::Clients, 4600).ends_with("port 4400 is for clients"));
        assert!(words(Port::Admin, 4400).ends_with("port 4600 is the admin server"));
        assert_eq!([words(Port::Clients, 4400), words(Port::Admin, 9090)], ["", ""]);
    }

    #[test]
    fn a_denied_data_directory_names_the_user_of_the_node() {
        let denied = StorageError::Directory { path: "/data".into(), source: ErrorKind::PermissionDenied.into() };
        let text = of_start(StartError::Storage(denied)).to_string();

        let user = format!("the user {},", rustix::process::geteuid().as_raw());
        assert!(text.contains("/data") && text.contains(&user), "{text}");
    }

    #[test]
    fn a_numeric_topic_gets_a_hint() {
        assert_eq!(of_unheard("21.5"), "nobody listens to 21.5: the topic comes first, then the payload");
        assert_eq!(of_unheard("a.b"), "nobody listens to a.b");
    }
}
