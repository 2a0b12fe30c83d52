//! Reads `mosquitto.conf` and its `include_dir`: the listeners, their security options, and the limits.

use super::plugins::{Kind, Plugin, Plugins};
use crate::files::{File, Files, check_encoding, first_word};
use crate::listeners::{Given, Listener, Protocol, Tls, parse_host, parse_port};
use crate::place::{Error, Place};
use crate::plan::Impact::{Differs, Unneeded};
use crate::plan::{Advice, Plan};

const DEFAULT_PORT: u16 = 1883;

const MAX_LISTENERS: usize = 256;

/// The largest value of `mqtt.offline_messages`.
const UNLIMITED_MESSAGES: i64 = 10_000_000;

const ADVICE: &[Advice] = &[
    (
        "persistence persistence_file persistence_location autosave_*",
        Unneeded,
        "the node always saves to its data directory",
    ),
    ("log_* connection_messages websockets_log_level", Unneeded, "the node logs to standard error, as log.level says"),
    ("pid_file user", Unneeded, "this is up to the service manager"),
    (
        "set_tcp_nodelay max_inflight_* sys_interval store_clean_interval retry_interval websockets_headers_size \
         allow_duplicate_messages max_topic_alias* packet_buffer_size",
        Unneeded,
        "the node has its own value",
    ),
    ("tls_version ciphers* dhparamfile", Unneeded, "the node offers TLS 1.2 and 1.3 with current ciphers"),
    (
        "connection address addresses topic bridge_* remote_* local_* cleansession notification* start_type \
         restart_timeout try_private round_robin keepalive_interval idle_timeout threshold clientid username password",
        Differs,
        "there is no outgoing bridge; let the other broker connect to Sinew",
    ),
    ("plugin* auth_plugin* auth_opt_* global_plugin", Differs, "plugins are not run; add their users with sinew grant"),
    (
        "psk_* mount_point crlfile enable_proxy_protocol",
        Differs,
        "no equivalent, so the listener that uses it is left out",
    ),
    ("http_dir", Differs, "the node serves no files"),
];

/// The options that say who may connect. They belong to a listener with `per_listener_settings`, and otherwise to all.
#[derive(Debug, Clone, Default)]
pub(super) struct Security {
    pub(super) allow_anonymous: Option<(bool, Place)>,
    pub(super) password_file: Option<Given>,
    pub(super) acl_file: Option<Given>,
    /// Whether an unknown plugin has a say.
    pub(super) has_plugin: bool,
}

impl Security {
    fn add_plugins<'a>(
        &mut self,
        plugins: impl Iterator<Item = &'a Plugin>,
        maps_certificates: bool,
    ) -> Result<(), Error> {
        let mut unknown = None;
        for plugin in plugins {
            match plugin.kind {
                Kind::PasswordFile => plugin.fill(&mut self.password_file)?,
                Kind::AclFile => plugin.fill(&mut self.acl_file)?,
                Kind::Harmless => {}
                Kind::Unknown => unknown = Some(&plugin.at),
            }
        }

        self.has_plugin = unknown.is_some();
        match unknown {
            Some(at) if self.password_file.is_some() || maps_certificates => {
                Err(at.error("this plugin may restrict the users: put its rules into an acl_file, and remove it"))
            }
            _ => Ok(()),
        }
    }
}

/// A listener with its options.
#[derive(Debug)]
pub(super) struct Entrance {
    pub(super) listener: Listener,
    pub(super) security: Security,
    /// `use_username_as_clientid`.
    pub(super) id_is_user: bool,
}

/// The lines from one `listener` to the next.
#[derive(Debug, Default)]
struct Section {
    /// The line that creates the listener.
    at: Option<Place>,
    port: Option<u16>,
    host: Option<String>,
    interface: Option<String>,
    all_addresses: Option<&'static str>,
    /// Whether it is the listener of `port` and `bind_address`, which has no `listener` line.
    is_default: bool,
    is_websocket: bool,
    is_left_out: bool,
    id_is_user: bool,
    uses_identity: bool,
    uses_subject: bool,
    certificate: Option<Given>,
    key: Option<Given>,
    ca: Option<Given>,
    require_certificate: Option<Place>,
    max_connections: Option<(i64, Place)>,
    security: Security,
    /// `listener_allow_anonymous`, which overrides `allow_anonymous`.
    allow_anonymous: Option<(bool, Place)>,
    /// The positions of the plugins that apply to this listener only.
    plugins: Vec<usize>,
}

#[derive(Debug, Default)]
struct Config {
    /// The options before the first `listener`, and `port` and `bind_address`.
    default: Section,
    sections: Vec<Section>,
    per_listener: bool,
    security: Security,
    plugins: Plugins,
    /// The positions of the plugins that apply to all listeners.
    global_plugins: Vec<usize>,
    origins: Vec<String>,
}

pub(super) fn read(main: &File, files: &mut Files<'_>, plan: &mut Plan) -> Result<Vec<Entrance>, Error> {
    let mut config = Config::default();
    for (at, key, value) in main.lines() {
        if key != "include_dir" {
            config.apply(key, value, &at, plan)?;
            continue;
        }
        let dir = files.require(path(value, &at)?, &at)?;
        let listed = files.host.list(&dir);
        let mut paths = listed.map_err(|reason| at.error(format_args!("cannot read {}: {reason}", dir.display())))?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        paths.sort_by_cached_key(|path| (path.to_string_lossy().to_lowercase(), path.clone()));
        for path in paths {
            files.read(path, &at)?.lines().try_for_each(|(at, key, value)| config.apply(key, value, &at, plan))?;
        }
    }

    if !config.origins.is_empty() {
        plan.require("http.origins", std::mem::take(&mut config.origins));
    }
    config.finish(&main.whole(), plan)
}

impl Config {
    fn section(&mut self) -> &mut Section {
        self.sections.last_mut().unwrap_or(&mut self.default)
    }

    /// The current section, for an option that creates the default listener if it comes before any other.
    fn listener(&mut self, at: &Place) -> &mut Section {
        let section = self.section();
        section.at.get_or_insert_with(|| at.clone());
        section
    }

    fn security(&mut self) -> &mut Security {
        if self.per_listener { &mut self.section().security } else { &mut self.security }
    }

    fn apply(&mut self, key: &str, value: &str, at: &Place, plan: &mut Plan) -> Result<(), Error> {
        let (word, rest) = first_word(value);
        let given = || path(value, at).map(|path| Some((path.to_owned(), at.clone())));
        let number = || word.parse::<i64>().map_err(|_| at.error(format_args!("{key} takes a whole number")));
        let flag = || match word {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(at.error(format_args!("{key} takes true or false"))),
        };

        if let Some(file) = self.plugins.file_option(key) {
            *file = given()?;
            return Ok(());
        }

        match key {
            "listener" => self.add_listener(word, first_word(rest).0, at, plan)?,
            "port" => (self.default.port, self.default.at) = (Some(parse_port(word, at)?), Some(at.clone())),
            "bind_address" => (self.default.host, self.default.at) = (Some(parse_host(word, at)?), Some(at.clone())),
            "bind_interface" if word.is_empty() => return Err(at.error("bind_interface takes a name, such as eth0")),
            "bind_interface" => self.listener(at).interface = Some(word.to_owned()),
            "protocol" if word == "mqtt" => self.section().is_websocket = false,
            "protocol" if word == "websockets" => self.listener(at).is_websocket = true,
            "protocol" if word == "http_api" => {
                plan.differs(at, "protocol http_api: this listener is left out; the node has a console of its own");
                self.listener(at).is_left_out = true;
            }
            "protocol" => return Err(at.error("protocol takes mqtt, websockets or http_api")),
            "websockets_origin" => self.origins.push(word.to_owned()),
            "socket_domain" => self.section().all_addresses = Some(if word == "ipv6" { "::" } else { "0.0.0.0" }),
            "certfile" => self.listener(at).certificate = given()?,
            "keyfile" => self.section().key = given()?,
            "cafile" => self.section().ca = given()?,
            "require_certificate" => self.section().require_certificate = flag()?.then(|| at.clone()),
            "max_connections" => {
                self.section().max_connections = Some((number()?, at.clone())).filter(|(max, _)| *max > 0)
            }
            "per_listener_settings" => self.per_listener = flag()?,
            "allow_anonymous" => self.security().allow_anonymous = Some((flag()?, at.clone())),
            "listener_allow_anonymous" => self.section().allow_anonymous = Some((flag()?, at.clone())),
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => self.add_plugin(key, value, at, plan)?,
            "plugin_use" => {
                let position = self.plugins.position(word, at)?;
                self.section().plugins.push(position);
            }
            "password_file" => self.security().password_file = given()?,
            "acl_file" => self.security().acl_file = given()?,
            "message_size_limit" | "max_packet_size" if number()? <= 0 => {
                plan.remark(Differs, at, format_args!("{key}: messages have a limit, mqtt.max_message_bytes"));
            }
            "max_queued_bytes" if number()? <= 0 => {
                plan.remark(Unneeded, at, format_args!("{key}: the node has its own limit"));
            }
            "message_size_limit" | "max_packet_size" => {
                plan.set("mqtt.max_message_bytes", format!("{}B", number()?), at)
            }
            "max_queued_bytes" => plan.set("mqtt.offline_bytes", format!("{}B", number()?), at),
            "max_queued_messages" => {
                plan.set(
                    "mqtt.offline_messages",
                    Some(number()?).filter(|max| *max > 0).unwrap_or(UNLIMITED_MESSAGES),
                    at,
                );
            }
            "queue_qos0_messages" => plan.set("mqtt.offline_qos0", flag()?, at),
            "include_dir" => plan.remark(Unneeded, at, "include_dir: Mosquitto ignores it in an included file too"),
            "use_identity_as_username" => self.section().uses_identity = flag()?,
            "use_subject_as_username" => self.section().uses_subject = flag()?,
            "clientid_prefixes" => {
                return Err(
                    at.error("clientid_prefixes: Sinew accepts every identifier; remove this line to allow that")
                );
            }
            // These values say what Sinew does anyway.
            "use_username_as_clientid" | "upgrade_outgoing_qos" if !flag()? => {}
            "allow_zero_length_clientid" | "retain_available" | "check_retain_source" if flag()? => {}
            _ if !key.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.-".contains(c))
                && !key.contains("_opt_") =>
            {
                return Err(at.error("expected the name of an option in lower case, a space and its value"));
            }
            _ => {
                plan.leave_out(key, at, ADVICE);
                match key {
                    "use_username_as_clientid" => self.section().id_is_user = true,
                    // Without these options the listener would admit or show more.
                    "psk_hint" | "mount_point" | "crlfile" | "enable_proxy_protocol" => {
                        self.section().is_left_out = true
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn add_plugin(&mut self, key: &str, value: &str, at: &Place, plan: &mut Plan) -> Result<(), Error> {
        let position = match first_word(value) {
            (name, file) if key == "plugin_load" => self.plugins.load(Some(name), path(file, at)?, at)?,
            _ => self.plugins.load(None, path(value, at)?, at)?,
        };
        if matches!(self.plugins.get(position).kind, Kind::Harmless | Kind::Unknown) {
            plan.leave_out(key, at, ADVICE);
        }

        match key {
            "plugin_load" => {}
            "plugin" | "auth_plugin" if self.per_listener => self.section().plugins.push(position),
            _ => self.global_plugins.push(position),
        }
        Ok(())
    }

    fn add_listener(&mut self, port: &str, host: &str, at: &Place, plan: &mut Plan) -> Result<(), Error> {
        if self.sections.len() == MAX_LISTENERS {
            return Err(at.error(format_args!("there may be {MAX_LISTENERS} listeners")));
        }
        let port = parse_port(port, at)?;
        if port == 0 {
            plan.differs(at, "listener: MQTT clients cannot use a Unix socket");
        }
        let has_host = port != 0 && !host.is_empty() && !host.starts_with('#');
        let host = has_host.then(|| parse_host(host, at)).transpose()?;
        self.sections.push(Section {
            at: Some(at.clone()),
            port: Some(port),
            host,
            is_left_out: port == 0,
            ..Section::default()
        });
        Ok(())
    }

    fn finish(mut self, file: &Place, plan: &mut Plan) -> Result<Vec<Entrance>, Error> {
        let port = self.default.port.unwrap_or(DEFAULT_PORT);
        if self.default.at.is_none() && self.sections.is_empty() {
            // Without any listener Mosquitto serves this host only, and needs no login.
            self.security().allow_anonymous.get_or_insert_with(|| (true, file.clone()));
            self.sections.push(Section { at: Some(file.clone()), host: Some("127.0.0.1".to_owned()), ..self.default });
        } else if self.default.at.is_some() && self.sections.iter().all(|section| section.port != Some(port)) {
            self.sections.insert(0, Section { is_default: true, ..self.default });
        } else {
            // Leaving these out could open a listener that they were meant to close.
            let plugin = self.default.plugins.first().map(|position| &self.plugins.get(*position).at);
            if let Some(at) = plugin.or_else(|| self.default.allow_anonymous.as_ref().map(|(_, at)| at)) {
                return Err(at.error("this applies to no listener: use it after the line listener"));
            }

            let Section { certificate, security: Security { password_file, acl_file, allow_anonymous, .. }, .. } =
                self.default;
            let unused = [certificate, password_file, acl_file].into_iter().flatten().map(|(_, at)| at);
            for at in unused.chain(allow_anonymous.map(|(_, at)| at)) {
                plan.differs(&at, "this line comes before the first listener, so it applies to none");
            }
        }
        self.sections.retain(|section| !section.is_left_out);
        if self.sections.is_empty() {
            return Err(file.error("it has no listener that Sinew can take over"));
        }
        let limits: Vec<_> = self.sections.iter().filter_map(|section| section.max_connections.as_ref()).collect();
        for (_, at) in &limits {
            if limits.len() == self.sections.len() {
                plan.set("limits.max_clients", limits.iter().fold(0, |sum, (max, _)| max.saturating_add(sum)), at);
            } else {
                plan.differs(at, "max_connections: there is one limit for all listeners, limits.max_clients");
            }
        }

        for section in &mut self.sections {
            if !self.per_listener {
                section.security = self.security.clone();
            }
            if let Some(own) = section.allow_anonymous.take() {
                section.security.allow_anonymous = Some(own);
            }

            let positions = self.global_plugins.iter().chain(&section.plugins);
            let plugins = positions.map(|position| self.plugins.get(*position));
            section.security.add_plugins(plugins, section.uses_identity || section.uses_subject)?;

            if self.per_listener && section.is_default {
                section.default_to_anonymous(plan);
            }
        }

        self.sections.into_iter().map(|section| section.finish(file)).collect()
    }
}

impl Section {
    /// With `per_listener_settings`, Mosquitto 2.0 leaves out this one listener when it turns `allow_anonymous` off.
    fn default_to_anonymous(&mut self, plan: &mut Plan) {
        let (None, Some(at)) = (&self.security.allow_anonymous, &self.at) else { return };

        if self.security.password_file.is_some() || self.security.has_plugin {
            let text = "Mosquitto 2.0 also admits clients without a login here; add allow_anonymous true to keep that";
            plan.differs(at, text);
        } else {
            self.security.allow_anonymous = Some((true, at.clone()));
        }
    }

    fn finish(self, file: &Place) -> Result<Entrance, Error> {
        let at = self.at.unwrap_or_else(|| file.clone());
        let login: &[&str] = match (self.uses_identity, self.uses_subject) {
            (true, _) => &["common_name"],
            (_, true) => &["subject"],
            _ => &[],
        };
        if !login.is_empty() && (self.require_certificate.is_none() || self.certificate.is_none()) {
            return Err(at.error("a certificate as the login needs certfile and require_certificate true"));
        }

        let tls = match (self.certificate, self.key) {
            (Some(certificate), Some(key)) => {
                let client_ca = self.require_certificate.map(|at| {
                    self.ca.ok_or_else(|| {
                        at.error("require_certificate needs a cafile; join the files of capath into one")
                    })
                });
                Some(Tls { certificate, key, client_ca: client_ca.transpose()?, login })
            }
            (Some((_, at)), None) | (None, Some((_, at))) => {
                return Err(at.error("TLS needs both certfile and keyfile"));
            }
            (None, None) => None,
        };
        // As an address, the loopback interface is known to be local, so the node need not be open.
        let is_loopback = self.interface.as_deref() == Some("lo");
        let host = match self.all_addresses {
            Some("::") if is_loopback => Some("::1".to_owned()),
            _ if is_loopback => Some("127.0.0.1".to_owned()),
            all => self.host.or_else(|| all.map(str::to_owned)),
        };

        let listener = Listener {
            at,
            protocol: if self.is_websocket { Protocol::WebSocket } else { Protocol::Mqtt },
            host,
            interface: self.interface.filter(|_| !is_loopback),
            port: self.port.unwrap_or(DEFAULT_PORT),
            tls,
            has_own_guest: false,
        };
        Ok(Entrance { listener, security: self.security, id_is_user: self.id_is_user })
    }
}

/// A path is the rest of its line, without quotes and a comment.
fn path<'a>(value: &'a str, at: &Place) -> Result<&'a str, Error> {
    let path = value.split(" #").next().unwrap_or(value).trim().trim_matches(['"', '\'']);
    check_encoding(path, at)?;
    if path.is_empty() { Err(at.error("the path is missing")) } else { Ok(path) }
}
