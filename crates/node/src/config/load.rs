use std::collections::BTreeMap;
use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::invite_variable::Unusable;
use super::values::quoted;
use super::{ConfigError, KEYS, Key, Origin, Settings, invite_variable, protocols, text};

/// The flags whose variable is that of their key, and not `SINEW_` and their name.
const FLAGS_OF_KEYS: [(&str, &str); 3] =
    [("HUB", "uplink.hub"), ("SEND", "uplink.send"), ("RECEIVE", "uplink.receive")];

/// A valid configuration, with the origin of every value.
#[derive(Debug, Clone)]
pub struct Loaded {
    settings: Settings,
    origins: BTreeMap<&'static str, Origin>,
    warnings: Vec<String>,
    /// Why `SINEW_INVITE` cannot be read, if the node has no other invite.
    broken_invite: Option<String>,
}

impl Loaded {
    /// Fails if `SINEW_INVITE` is unreadable or damaged, and the node has no other invite. Such a node would run alone,
    /// and without an access list.
    pub fn check_invite(&self) -> Result<(), ConfigError> {
        let Some(reason) = &self.broken_invite else { return Ok(()) };
        let origin = Origin::Environment(invite_variable::NAME.to_owned());
        let problem = format!("{reason}. Correct the variable, or unset it to run without an access list");
        Err(ConfigError::Value { origin, key: "invite", problem })
    }

    /// The variables that were ignored although they look like settings, and why.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The values of all keys, for [`Node::start_with`](crate::Node::start_with).
    pub fn settings(&self) -> Settings {
        self.settings.clone()
    }

    /// Where the value of a key came from.
    pub fn origin(&self, key: &Key) -> &Origin {
        self.origins.get(key.name).unwrap_or(&Origin::Default)
    }
}

/// Merges the sources of a configuration. Later sources override earlier ones, so apply the file first, then the
/// environment, then flags.
///
/// ```
/// use sinew_node::{Settings, Loader};
///
/// let variables = [("SINEW_REALM".to_owned(), "plant-7".to_owned())];
/// let loaded = Loader::new(Settings::default())
///     .environment(variables)?
///     .flag("admin", "--admin", &["off".to_owned()])?
///     .finish()?;
/// assert_eq!(loaded.settings().realm, "plant-7");
/// assert_eq!(loaded.settings().admin, None);
/// # Ok::<(), sinew_node::ConfigError>(())
/// ```
#[derive(Debug)]
pub struct Loader {
    settings: Settings,
    origins: BTreeMap<&'static str, Origin>,
    /// The value of `SINEW_INVITE`. Whether it applies depends on all other settings.
    invite: Option<super::Secret>,
    warnings: Vec<String>,
}

impl Loader {
    /// Starts with the defaults.
    pub fn new(defaults: Settings) -> Self {
        Self { settings: defaults, origins: BTreeMap::new(), invite: None, warnings: Vec::new() }
    }

    /// Reads a TOML file of at most 1 MiB, in UTF-8 or UTF-16. Every key in it has to be known.
    pub fn file(self, path: &Path) -> Result<Self, ConfigError> {
        self.toml(path, &text::read(path)?)
    }

    /// Reads TOML from memory; `path` is for messages.
    pub fn toml(mut self, path: &Path, text: &str) -> Result<Self, ConfigError> {
        let line = |offset: usize| 1 + text.bytes().take(offset).filter(|b| *b == b'\n').count();
        let document = DeTable::parse(text).map_err(|error| {
            let at = error.span().unwrap_or_default();
            let message = text::explain(text, at.clone(), error.message());
            ConfigError::Syntax { path: path.to_owned(), line: line(at.start), message }
        })?;
        let mut found = BTreeMap::new();
        for (name, value) in flatten(document.get_ref()) {
            let origin = Origin::File(path.to_owned(), line(name.offset));
            let key = known(&name.path, &origin)?;
            let wrong = |problem| ConfigError::Value { origin: origin.clone(), key: key.name, problem };
            if let Some(first) = found.insert(key.name, origin.clone()) {
                return Err(wrong(format!("was given before, at {first}")));
            }
            let values = texts(value).map_err(wrong)?;
            self.set(key, &values, origin)?;
        }
        Ok(self)
    }

    /// Reads the variables of known keys; empty ones count as unset. An unknown variable with a section's prefix, such
    /// as `SINEW_LIMITS_`, is an error unless Kubernetes set it for a Service (`SINEW_MESH_SERVICE_HOST`). Other
    /// unknown variables are ignored, since clients have their own (`SINEW_SERVER`).
    ///
    /// `SINEW_INVITE` counts only if it holds an invite for nodes, and the node has not joined a realm.
    pub fn environment(mut self, variables: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        for (name, value) in variables {
            let Some(rest) = name.strip_prefix("SINEW_") else { continue };
            let origin = Origin::Environment(name.clone());
            let Some(key) = KEYS.iter().find(|key| key.variable() == name) else {
                if !value.trim().is_empty() {
                    self.note_other(&name, &value);
                }

                let mut sections = KEYS.iter().filter_map(|key| key.name.split_once('.'));
                let is_ours = sections.any(|(section, _)| rest.starts_with(&format!("{}_", section.to_uppercase())));
                if is_ours && !is_of_service(rest, &value) {
                    let guess = rest.to_lowercase().replacen('_', ".", 1);
                    if let Some(key) = Key::find(&guess) {
                        let problem = format!("its variable is {}", key.variable());
                        return Err(ConfigError::Value { origin, key: key.name, problem });
                    }
                    return Err(ConfigError::UnknownKey { origin, similar: Key::similar_to(&guess), key: guess });
                }
                continue;
            };
            if !value.is_empty() {
                self.set(key, &[value], origin)?;
            }
        }
        Ok(self)
    }

    /// Takes the value of a flag; `flag` is what the user typed, for messages and `config show`.
    pub fn flag(mut self, key: &str, flag: &str, values: &[String]) -> Result<Self, ConfigError> {
        let origin = Origin::Flag(flag.to_owned());
        let key = known(key, &origin)?;
        self.set(key, values, origin)?;
        Ok(self)
    }

    /// Validates the merged configuration, and logs its [warnings](Loaded::warnings).
    pub fn finish(self) -> Result<Loaded, ConfigError> {
        let loaded = self.finish_quietly()?;
        loaded.check_invite()?;
        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(loaded)
    }

    /// Like [`Loader::finish`], for a program that shows the [warnings](Loaded::warnings) itself. It must also
    /// call [`Loaded::check_invite`] before it starts a node.
    pub fn finish_quietly(mut self) -> Result<Loaded, ConfigError> {
        let broken_invite = self.apply_invite_variable()?;

        let Self { mut settings, origins, warnings, .. } = self;
        // Only here is it known whether the default limit was asked for, and so applies to MQTT too.
        if origins.contains_key("limits.max_message_bytes") && !origins.contains_key("mqtt.max_message_bytes") {
            let is_default = settings.limits.max_message_bytes == sinew_wire::MAX_PAYLOAD as u64;
            if cfg!(feature = "protocols") && is_default && settings.mqtt_max_message_bytes == 0 {
                settings.mqtt_max_message_bytes = settings.limits.max_message_bytes;
            }
        }
        match settings.validate() {
            Ok(()) => Ok(Loaded { settings, origins, warnings, broken_invite }),
            Err(invalid) => {
                let origin = origins.get(invalid.key).cloned().unwrap_or(Origin::Default);
                Err(ConfigError::Invalid { origin, invalid })
            }
        }
    }

    /// Looks at a variable that belongs to no key.
    fn note_other(&mut self, name: &str, value: &str) {
        let flag = FLAGS_OF_KEYS.iter().find(|(flag, _)| name.strip_prefix("SINEW_") == Some(flag));
        if let Some(key) = flag.and_then(|(_, key)| Key::find(key)) {
            self.warnings.push(format!("{name} is ignored: the variable of {} is {}", key.name, key.variable()));
        } else if name == invite_variable::NAME {
            self.invite = Some(super::Secret::new(value));
        }
    }

    /// Returns the reason for which [`Loaded::check_invite`] fails, if there is one.
    fn apply_invite_variable(&mut self) -> Result<Option<String>, ConfigError> {
        let Some(value) = self.invite.take() else { return Ok(None) };
        let origin = Origin::Environment(invite_variable::NAME.to_owned());

        match invite_variable::applies(value.reveal(), &self.settings) {
            Ok(true) => self.set(known("invite", &origin)?, &[value.reveal().to_owned()], origin)?,
            Ok(false) => {}
            Err(Unusable::Broken(reason)) if !self.settings.has_invite() => return Ok(Some(reason)),
            Err(Unusable::Broken(reason) | Unusable::Foreign(reason)) => {
                let effect = if self.settings.has_invite() { "" } else { "; this node runs without an access list" };
                self.warnings.push(format!("{origin} is ignored, because {reason}{effect}"));
            }
        }
        Ok(None)
    }

    fn set(&mut self, key: &'static Key, values: &[String], origin: Origin) -> Result<(), ConfigError> {
        if key.name != "listen" {
            return self.assign(key, values, origin);
        }
        // Listeners for other protocols have their own key, so that they do not replace the default listeners.
        let (own, others) = protocols::partition(values);
        if !others.is_empty() {
            self.assign(known("protocols.listen", &origin)?, &others, origin.clone())?;
            if own.is_empty() {
                return Ok(());
            }
        }
        // A node with listeners of its own may be one of several on its host, so it opens no port by default.
        if !self.origins.contains_key("http.local_port") {
            self.settings.http_local_port = None;
        }
        self.assign(key, &own, origin)
    }

    fn assign(&mut self, key: &'static Key, values: &[String], origin: Origin) -> Result<(), ConfigError> {
        match (key.set)(&mut self.settings, values) {
            Ok(()) => {
                self.origins.insert(key.name, origin);
                Ok(())
            }
            Err(problem) => Err(ConfigError::Value { origin, key: key.name, problem }),
        }
    }
}

/// Whether Kubernetes or a Docker link set this variable for a service: `X_SERVICE_HOST`, `X_SERVICE_PORT_NAME`,
/// `X_PORT=tcp://10.0.0.1:4500`, `X_PORT_4500_TCP_ADDR`.
fn is_of_service(name: &str, value: &str) -> bool {
    let numbered = |rest: &str| {
        let (port, rest) = rest.split_once('_').unwrap_or((rest, ""));
        port.parse::<u16>().is_ok() && ["TCP", "UDP", "SCTP"].iter().any(|protocol| rest.starts_with(protocol))
    };
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || (name.ends_with("_PORT") && value.contains("://"))
        || name.split_once("_PORT_").is_some_and(|(_, rest)| numbered(rest))
}

fn known(name: &str, origin: &Origin) -> Result<&'static Key, ConfigError> {
    Key::find(name).ok_or_else(|| ConfigError::UnknownKey {
        origin: origin.clone(),
        similar: Key::similar_to(name),
        key: name.to_owned(),
    })
}

/// A dotted name and its byte offset in the document.
struct Name {
    path: String,
    offset: usize,
}

/// Every value with its dotted name, in document order. An unknown section is returned as a value, so that the caller
/// rejects it as an unknown key.
fn flatten<'a>(document: &'a DeTable<'a>) -> Vec<(Name, &'a DeValue<'a>)> {
    let mut values = Vec::new();
    let mut open = vec![(String::new(), document)];
    while let Some((prefix, table)) = open.pop() {
        for (key, value) in table {
            let path = format!("{prefix}{}", key.get_ref());
            let section = format!("{}.", path.replace('-', "_"));
            match value.get_ref() {
                DeValue::Table(inner) if KEYS.iter().any(|key| key.name.starts_with(&section)) => {
                    open.push((section, inner));
                }
                other => values.push((Name { path, offset: key.span().start }, other)),
            }
        }
    }
    values.sort_by_key(|(name, _)| name.offset);
    values
}

/// The text form of a value: one text, or several for an array.
fn texts(value: &DeValue<'_>) -> Result<Vec<String>, String> {
    match value {
        DeValue::Array(items) => items.iter().map(|item| scalar(item.get_ref())).collect(),
        scalar_value => scalar(scalar_value).map(|text| vec![text]),
    }
}

fn scalar(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.clone().into_owned()),
        DeValue::Boolean(switch) => Ok(switch.to_string()),
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map(|number| number.to_string())
            .map_err(|_| format!("{} is out of range", quoted(number.as_str()))),
        other => Err(format!("expects a text, a number or a list, not a {}", other.type_str())),
    }
}
