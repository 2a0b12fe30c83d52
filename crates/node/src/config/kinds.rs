//! The kinds of configuration values: how each is parsed, checked and formatted.

use std::net::{IpAddr, SocketAddr};
use std::ops::{Bound, RangeBounds};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use sinew_link::{Address, AddressError, ListenAddress, Proxies};
use sinew_observe::TrustLoopback;
use sinew_replica::Offer;

use self::Parser::{List, Single};
use super::invite::Given;
use super::values::{
    MAX_ADDRESS, parse_addresses, parse_admin, parse_count, parse_log_level, parse_path, parse_switch, parse_word,
    quoted, short_address, split, split_entries,
};
use super::{Secret, format_duration, format_size, name, parse_duration, parse_size};

/// Maximum length of a list of addresses.
const MAX_ADDRESSES: usize = 16;

/// When a node reserves an address on a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UseRelays {
    /// When other nodes can't reach it, or its reachability is unknown.
    WhenPrivate,
    /// From the start.
    Always,
    /// Not at all.
    Never,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One object per line.
    Json,
}

/// How values of type `T` are read and written. Errors describe the problem; the caller adds the key.
pub(super) struct Kind<T> {
    /// The accepted values, for the reference page.
    pub(super) name: &'static str,
    parser: Parser<T>,
    pub(super) show: fn(&T) -> Value,
    /// Separate from parsing, since programs also set fields directly.
    pub(super) check: fn(&T) -> Result<(), String>,
    /// Precedes the upper bound in an error message.
    bound_reason: &'static str,
    pub(super) scales_with_memory: bool,
}

enum Parser<T> {
    Single(fn(&str) -> Result<T, String>),
    List(fn(&[String]) -> Result<T, String>),
}

const fn kind<T>(name: &'static str, parser: Parser<T>, show: fn(&T) -> Value) -> Kind<T> {
    Kind { name, parser, show, check: |_| Ok(()), bound_reason: "", scales_with_memory: false }
}

impl<T> Kind<T> {
    pub(super) const fn is_list(&self) -> bool {
        matches!(self.parser, List(_))
    }

    pub(super) fn parse(&self, texts: &[String]) -> Result<T, String> {
        match (&self.parser, texts) {
            (List(parse), _) => parse(texts),
            (Single(parse), [text]) => parse(text.trim()),
            (Single(_), _) => Err("expects one value, not a list".to_owned()),
        }
    }
}

/// Bounds must be inclusive.
impl<T: Ord> Kind<T> {
    pub(super) fn check_bounds(&self, value: &T, bounds: impl RangeBounds<T>) -> Result<(), String> {
        match (bounds.start_bound(), bounds.end_bound()) {
            (Bound::Included(min), _) if value < min => Err(format!("has to be at least {}", self.text(min))),
            (_, Bound::Included(max)) if value > max => {
                Err(format!("{} is more than {}{}", self.text(value), self.bound_reason, self.text(max)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn describe(&self, bounds: impl RangeBounds<T>) -> String {
        let name = self.name;
        match (bounds.start_bound(), bounds.end_bound()) {
            (Bound::Included(min), Bound::Included(max)) => format!("{name}, {} to {}", self.text(min), self.text(max)),
            (Bound::Included(min), _) => format!("{name}, at least {}", self.text(min)),
            (_, Bound::Included(max)) => format!("{name}, at most {}", self.text(max)),
            _ => name.to_owned(),
        }
    }

    fn text(&self, value: &T) -> String {
        (self.show)(value).to_string().replace('"', "")
    }
}

pub(super) const SWITCH: Kind<bool> = kind("`true`, `false`", Single(parse_switch), |on| json!(on));
pub(super) const RESTORE: &str = "restore";
pub(super) const EXPECTED: Kind<Option<bool>> = kind(
    "`true`, `false`, `auto`, `restore`",
    Single(|text| match &*text.to_ascii_lowercase() {
        "auto" => Ok(None),
        RESTORE => Ok(Some(true)),
        _ => parse_switch(text).map(Some).map_err(|_| format!("{} is not true, false, auto or restore", quoted(text))),
    }),
    |on| on.map_or_else(|| json!("auto"), |on| json!(on)),
);
pub(super) const COUNT: Kind<usize> = kind("number", Single(parse_count), |n| json!(n));
pub(super) const TIME: Kind<Duration> = kind("time", Single(parse_duration), |time| json!(format_duration(*time)));
pub(super) const SIZE: Kind<u64> = kind("size", Single(parse_size), |size| json!(format_size(*size)));
pub(super) const SCALED_SIZE: Kind<u64> = Kind { scales_with_memory: true, ..SIZE };
pub(super) const WIRE_SIZE: Kind<u64> = Kind { bound_reason: "the protocol carries, ", ..SIZE };
pub(super) const PATH: Kind<Option<PathBuf>> =
    kind("path", Single(|text| parse_path(text).map(Some)), |path| json!(path));

const TEXT: Kind<String> = kind("text", Single(|text| Ok(text.to_owned())), |text| json!(text));
pub(super) const REALM: Kind<String> =
    Kind { name: "1 to 64 letters, digits, `-_.`", check: |realm| check_realm(realm), ..TEXT };
pub(super) const LABEL: Kind<String> =
    Kind { name: "text, at most 64 bytes", check: |label| check_label(label), ..TEXT };

pub(super) const NAME: Kind<Option<String>> = Kind {
    check: |name| name.as_deref().map_or(Ok(()), name::check),
    ..kind("1 to 64 bytes of letters, digits, `-_.`", Single(|text| Ok(Some(text.to_owned()))), |name| json!(name))
};

pub(super) const TOKEN: Kind<Option<Secret>> = Kind {
    check: |token| token.as_ref().map_or(Ok(()), |token| check_token(token.reveal())),
    ..kind("16 to 128 letters, digits, `-._~`", Single(|text| Ok(Some(Secret::new(text)))), |token| {
        json!(token.as_ref().map(|_| Secret::MASK))
    })
};

pub(super) const INVITE: Kind<Option<Secret>> = Kind {
    check: |given| given.as_ref().map_or(Ok(()), |given| Given::parse(given.reveal()).map(drop)),
    ..kind("path, or text", Single(|text| Ok(Some(Secret::new(text)))), |given| {
        json!(given.as_ref().map(|_| Secret::MASK))
    })
};

pub(super) const ADMIN: Kind<Option<SocketAddr>> = kind("`IP:PORT`, `off`", Single(parse_admin), or_off);

pub(super) const COLLECTOR: Kind<Option<String>> = Kind {
    check: |url| url.as_deref().map_or(Ok(()), check_collector),
    ..kind("`http://HOST:PORT`, `off`", Single(|text| Ok((text != "off").then(|| text.to_owned()))), or_off)
};

pub(super) const LOG_LEVEL: Kind<String> =
    Kind { parser: Single(parse_log_level), check: |level| ensure(!level.is_empty(), "is empty"), ..TEXT };

const LOG_FORMATS: &[(&str, LogFormat)] = &[("text", LogFormat::Text), ("json", LogFormat::Json)];
pub(super) const LOG_FORMAT: Kind<LogFormat> =
    kind("`text`, `json`", Single(|text| parse_word(text, LOG_FORMATS)), |format| word(format, LOG_FORMATS));

const RELAY_MODES: &[(&str, UseRelays)] =
    &[("when-private", UseRelays::WhenPrivate), ("always", UseRelays::Always), ("never", UseRelays::Never)];
pub(super) const USE_RELAYS: Kind<UseRelays> =
    kind("`when-private`, `always`, `never`", Single(|text| parse_word(text, RELAY_MODES)), |mode| {
        word(mode, RELAY_MODES)
    });

const TRUSTS: &[(&str, TrustLoopback)] = &[
    ("unless-forwarded", TrustLoopback::UnlessForwarded),
    ("always", TrustLoopback::Always),
    ("never", TrustLoopback::Never),
];
pub(super) const TRUST: Kind<TrustLoopback> =
    kind("`unless-forwarded`, `always`, `never`", Single(|text| parse_word(text, TRUSTS)), |trust| word(trust, TRUSTS));

const OFFERS: &[(&str, Offer)] = &[("auto", Offer::Auto), ("on-request", Offer::OnRequest), ("never", Offer::Never)];
pub(super) const OFFER: Kind<Offer> =
    kind("`auto`, `on-request`, `never`", Single(|text| parse_word(text, OFFERS)), |offer| word(offer, OFFERS));

pub(super) const LISTENERS: Kind<Option<Vec<Address>>> = Kind {
    check: |list| list.as_deref().map_or(Ok(()), check_length),
    ..kind("list of URLs", List(parse_listeners), |list| urls(list.iter().flatten()))
};

pub(super) const NETWORK_ADDRESSES: Kind<Vec<Address>> = Kind {
    check: |list| match list.iter().find(|address| matches!(address, Address::Unix(_) | Address::Memory(_))) {
        Some(local) => Err(format!("{local} can't be reached from another host")),
        None => check_length(list),
    },
    ..kind("list of URLs", List(parse_addresses), |list| urls(list.iter()))
};

pub(super) const MULTIADDRESSES: Kind<Vec<String>> = Kind {
    check: |list| check_length(list).and_then(|()| list.iter().try_for_each(|address| check_multiaddress(address))),
    ..kind("list of multiaddresses", List(|texts| Ok(split(texts).flat_map(multiaddresses).collect())), |list| {
        json!(list)
    })
};

pub(super) const BOOTSTRAP: Kind<Vec<String>> = Kind {
    check: MULTIADDRESSES.check,
    ..kind("list of multiaddresses", List(|texts| Ok(split(texts).flat_map(at_mesh_port).collect())), |list| {
        json!(list)
    })
};

pub(super) const MESH_LISTENERS: Kind<Option<Vec<String>>> = Kind {
    check: |list| list.as_ref().map_or(Ok(()), MULTIADDRESSES.check),
    ..kind("list of multiaddresses, `off`", List(parse_mesh_listeners), |list| match list.as_deref() {
        Some([]) => json!("off"),
        list => json!(list),
    })
};

pub(super) const PROTOCOL_ADDRESSES: Kind<Vec<ListenAddress>> = Kind {
    check: |list| check_length(list),
    ..kind("list of URLs", List(parse_protocol_addresses), |list| urls(list.iter()))
};

pub(super) const PORT: Kind<Option<u16>> = kind("port, `off`", Single(parse_port), or_off);

pub(super) const ORIGINS: Kind<Vec<String>> = Kind {
    name: "list of origins, host names, `*`",
    #[cfg(feature = "protocols")]
    check: |list| list.iter().try_for_each(|entry| sinew_protocols::check_origin_entry(short_address(entry)?)),
    ..MULTIADDRESSES
};

pub(super) const FILTERS: Kind<Vec<String>> = Kind {
    name: "list of patterns",
    #[cfg(feature = "leaves")]
    check: |list| sinew_uplink::Filters::parse(list).map(drop),
    ..MULTIADDRESSES
};

pub(super) const COPIES: Kind<Vec<String>> = Kind {
    #[cfg(feature = "leaves")]
    check: |list| super::copies::parse_copies(list).map(drop),
    ..kind("list of copies, or one text with `;` between them", List(|texts| Ok(split_entries(texts))), |list| {
        json!(list)
    })
};

pub(super) const NETWORKS: Kind<Vec<String>> = Kind {
    name: "list of IP addresses, networks",
    check: |list| {
        list.iter().try_for_each(|entry| short_address(entry).map(drop))?;
        Proxies::new(list, &[]).map(drop)
    },
    ..MULTIADDRESSES
};

pub(super) const CERTIFICATE_FIELDS: Kind<Vec<String>> = Kind {
    name: "list of fields",
    #[cfg(feature = "protocols")]
    check: |list| {
        list.iter()
            .try_for_each(|field| sinew_protocols::CertificateField::parse(field).map(drop).map_err(str::to_owned))
    },
    ..MULTIADDRESSES
};

pub(super) const PORTS: Kind<Vec<u16>> = kind("list of ports", List(parse_ports), |ports| json!(ports));

fn parse_ports(texts: &[String]) -> Result<Vec<u16>, String> {
    split(texts).map(|text| text.parse().map_err(|_| format!("{} is not a port", quoted(text)))).collect()
}

fn parse_listeners(texts: &[String]) -> Result<Option<Vec<Address>>, String> {
    if let Some(text) = split(texts).find(|text| matches!(text.parse::<Address>(), Err(AddressError::NoScheme(_)))) {
        let schemes = "quic://, tls:// or unix://, and for other clients nats://, mqtt:// or http://";
        return Err(format!("{:?} has no scheme: begin it with {schemes}", short_address(text)?));
    }

    let is_unknown = |text: &str| matches!(text.parse::<Address>(), Err(AddressError::UnknownScheme(_)));
    parse_addresses(texts).map(Some).map_err(|problem| match split(texts).any(is_unknown) {
        true => format!("{problem}; for other clients nats, nats+tls, mqtt, mqtts, http or https"),
        false => problem,
    })
}

fn parse_protocol_addresses(texts: &[String]) -> Result<Vec<ListenAddress>, String> {
    split(texts).map(|text| short_address(text)?.parse::<ListenAddress>().map_err(|error| error.to_string())).collect()
}

fn parse_port(text: &str) -> Result<Option<u16>, String> {
    (text != "off").then(|| text.parse()).transpose().map_err(|_| format!("{} is neither a port nor off", quoted(text)))
}

/// Like [`multiaddresses`], but a host needs no port.
fn at_mesh_port(text: &str) -> Vec<String> {
    let host = if text.contains('%') && !text.starts_with('[') { format!("[{text}]") } else { text.to_owned() };
    let with_port = format!("{host}:{}", sinew_overlay::DEFAULT_PORT);
    let is_host = !text.contains('/') && format!("quic://{with_port}").parse::<Address>().is_ok();
    multiaddresses(if is_host { &with_port } else { text })
}

/// `host:port` stands for QUIC and TCP there.
fn multiaddresses(text: &str) -> Vec<String> {
    let has_port = text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let Some(Address::Quic { host, port }) = format!("quic://{text}").parse().ok().filter(|_| has_port) else {
        return vec![text.to_owned()];
    };

    let kind = match host.parse() {
        Ok(IpAddr::V4(_)) => "ip4",
        Ok(IpAddr::V6(_)) => "ip6",
        Err(_) => "dns",
    };
    vec![format!("/{kind}/{host}/udp/{port}/quic-v1"), format!("/{kind}/{host}/tcp/{port}")]
}

fn parse_mesh_listeners(texts: &[String]) -> Result<Option<Vec<String>>, String> {
    MULTIADDRESSES.parse(if texts.iter().any(|text| text.trim() == "off") { &[] } else { texts }).map(Some)
}

fn or_off<T: ToString>(value: &Option<T>) -> Value {
    value.as_ref().map_or_else(|| json!("off"), |value| json!(value.to_string()))
}

fn urls<'a, T: ToString + 'a>(addresses: impl Iterator<Item = &'a T>) -> Value {
    addresses.map(ToString::to_string).collect()
}

fn word<T: PartialEq>(value: &T, words: &[(&str, T)]) -> Value {
    json!(words.iter().find(|(_, known)| known == value).map(|(word, _)| word))
}

fn ensure(ok: bool, problem: impl Into<String>) -> Result<(), String> {
    if ok { Ok(()) } else { Err(problem.into()) }
}

fn check_length<T>(list: &[T]) -> Result<(), String> {
    ensure(list.len() <= MAX_ADDRESSES, format!("{} addresses are more than {MAX_ADDRESSES}", list.len()))
}

fn check_multiaddress(address: &str) -> Result<(), String> {
    if address.starts_with("wss://") {
        return parse_addresses(&[address.to_owned()]).map(drop);
    }

    let valid = address.starts_with('/') && address.len() <= MAX_ADDRESS;
    ensure(
        valid,
        format!("{} is neither HOST:PORT nor a multiaddress such as /ip4/127.0.0.1/udp/4500/quic-v1", quoted(address)),
    )
}

fn check_realm(realm: &str) -> Result<(), String> {
    name::check(realm)?;
    ensure(realm.is_ascii(), format!("{realm:?} contains letters that are not ASCII"))
}

fn check_label(label: &str) -> Result<(), String> {
    let valid = label.len() <= 64 && !label.contains(char::is_control);
    ensure(valid, format!("{} is longer than 64 bytes or contains control characters", quoted(label)))
}

/// A token must be too long to guess and short enough for a header. Errors never quote it.
fn check_token(token: &str) -> Result<(), String> {
    ensure((16..=128).contains(&token.len()), format!("is {} bytes long, not 16 to 128", token.len()))?;
    let valid = token.chars().all(|c| c.is_ascii_alphanumeric() || "-._~".contains(c));
    ensure(valid, "has something other than letters, digits, '-', '.', '_' and '~' in it")
}

fn check_collector(url: &str) -> Result<(), String> {
    let host = url.strip_prefix("http://").filter(|host| !host.starts_with('/')).unwrap_or_default();
    let valid = (1..=MAX_ADDRESS).contains(&host.len()) && host.bytes().all(|byte| byte.is_ascii_graphic());
    ensure(valid, format!("{} is not a URL such as http://127.0.0.1:4318; for TLS, use a local collector", quoted(url)))
}
