//! The result of an import.

use std::fmt;
use std::path::PathBuf;

use crate::files::Files;
use crate::logins::Logins;
use crate::place::{Place, one_line};

/// The server that a configuration is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Mosquitto 2.
    Mosquitto,
    /// nats-server 2.
    Nats,
}

/// What a configuration means for Sinew.
#[derive(Debug)]
pub struct Plan {
    /// The server that the configuration is for.
    pub format: Format,
    /// The keys of Sinew's configuration, each at most once. Only a node can tell whether it accepts their values.
    pub settings: Vec<Setting>,
    /// The content of the access list. `None` if the server admits everybody.
    pub logins: Option<Logins>,
    /// Only client certificates keep strangers out. So the caller must set `listen` to the node's Unix socket alone.
    pub needs_socket_only: bool,
    /// The lines without an equivalent, sorted by impact and place.
    pub remarks: Vec<Remark>,
    /// `HOST:PORT` of a Mosquitto listener without TLS, from which to copy the retained messages.
    pub broker: Option<String>,
    /// The files that were read.
    pub files: Vec<PathBuf>,
}

/// A key of Sinew's configuration. `Display` writes its line.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    /// With its section, as in `limits.max_clients`.
    pub key: &'static str,
    /// Its value.
    pub value: toml::Value,
    /// The line that it comes from, if the node can do without this setting.
    pub optional: Option<Place>,
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

/// How much a line without an equivalent matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// Clients or operators may notice the difference.
    Differs,
    /// Sinew does not need the line.
    Unneeded,
}

/// A line that has no exact equivalent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Remark {
    /// How much it matters.
    pub impact: Impact,
    /// The line.
    pub at: Place,
    /// What Sinew does instead. One line, without control characters.
    pub text: String,
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.at, self.text)
    }
}

/// Keys that are not translated, separated by spaces, and what to say about them. A final `*` matches any ending.
pub(crate) type Advice = (&'static str, Impact, &'static str);

impl Plan {
    pub(crate) const fn new(format: Format) -> Self {
        Self {
            format,
            settings: Vec::new(),
            logins: None,
            needs_socket_only: false,
            remarks: Vec::new(),
            broker: None,
            files: Vec::new(),
        }
    }

    /// What Sinew refuses and the server has allowed, whatever the lines of the configuration say.
    pub const fn notes(&self) -> &'static [&'static str] {
        match (&self.logins, self.format) {
            (None, _) => &[],
            (_, Format::Mosquitto) => &[
                "a subscription that can match no allowed topic is refused, and so is a/# if only a is allowed",
                "a shared subscription needs one line that allows all of its topics, and no deny for any",
                "a topic under _INBOX/ reaches only the first user who subscribes to it by its first two levels",
                "for a client identifier with a /, a pattern with %c allows nothing, and denies for every identifier",
                "the same holds for %u and a certificate with a / in its name",
            ],
            (_, Format::Nats) => &[
                "a subscription needs one permission that covers all of its subjects",
                "a user receives nothing from an inbox under _INBOX. that another user has subscribed to first",
                "a push consumer delivers only to users who may send requests to JetStream, or subscribe to its subjects",
                "Nats-Rollup: all needs manage for the stream, and more than one replica needs manage for $store",
            ],
        }
    }

    pub(crate) fn require(&mut self, key: &'static str, value: impl Into<toml::Value>) {
        self.put(Setting { key, value: value.into(), optional: None });
    }

    pub(crate) fn set(&mut self, key: &'static str, value: impl Into<toml::Value>, at: &Place) {
        self.put(Setting { key, value: value.into(), optional: Some(at.clone()) });
    }

    fn put(&mut self, setting: Setting) {
        self.settings.retain(|old| old.key != setting.key);
        self.settings.push(setting);
    }

    /// Adds a remark about a difference that clients or operators may notice.
    pub fn differs(&mut self, at: &Place, text: impl fmt::Display) {
        self.remark(Impact::Differs, at, text);
    }

    pub(crate) fn remark(&mut self, impact: Impact, at: &Place, text: impl fmt::Display) {
        self.remarks.push(Remark { impact, at: at.clone(), text: one_line(&text.to_string()) });
    }

    /// Adds the remark about a key that is not translated. Returns whether `table` knows the key.
    pub(crate) fn leave_out(&mut self, key: &str, at: &Place, table: &[Advice]) -> bool {
        let lower = key.to_lowercase();
        let is_meant = |name: &str| name.strip_suffix('*').map_or(name == lower, |start| lower.starts_with(start));
        let advice = table.iter().find(|(keys, ..)| keys.split_whitespace().any(is_meant));
        let (impact, text) = advice.map_or((Impact::Differs, "no equivalent"), |(_, impact, text)| (*impact, text));
        self.remark(impact, at, format_args!("{key:.64}: {text}"));
        advice.is_some()
    }

    pub(crate) fn finish(&mut self, files: Files<'_>) {
        for (at, found) in files.moved {
            self.differs(&at, format_args!("this path does not exist, so {} is used", found.display()));
        }
        self.files = files.read;
        self.remarks.sort();
        self.remarks.dedup();
    }
}
