//! Translates `nats-server.conf`.

mod jetstream;
mod permissions;
mod responses;
mod scanner;
mod syntax;
mod users;
mod value;

use self::value::{Map, Value};
use crate::files::{File, Files};
use crate::listeners::{self, Listener, Protocol, Tls, authority, parse_host, parse_port};
use crate::place::{Error, Place};
use crate::plan::Impact::{Differs, Unneeded};
use crate::plan::{Advice, Plan};

const DEFAULT_PORT: u16 = 4222;

/// The largest value of `limits.max_message_bytes`.
const MAX_PAYLOAD: i64 = 64 << 20;

/// The largest message of a stream.
const MAX_STORED: i64 = 16 << 20;

const ADVICE: &[Advice] = &[
    ("jetstream store_dir storedir", Differs, "these settings are not used; copy the streams with sinew stream import"),
    ("cluster gateway leaf leafnodes", Differs, "nodes form a mesh instead; set mesh.bootstrap"),
    (
        "operator* root* trusted* resolver* account_resolver accounts_resolver default_sentinel",
        Differs,
        "there are no JWTs; add the users with sinew grant",
    ),
    (
        "allow_non_tls handshake_first first immediate",
        Differs,
        "a listener with TLS sends INFO first, and then requires TLS",
    ),
    ("https https_port", Differs, "the admin server has no TLS"),
    ("mappings maps", Differs, "subjects are not rewritten"),
    (
        "debug trace* log* syslog remote_syslog max_traced_msg_len",
        Unneeded,
        "the node logs to standard error, as log.level says",
    ),
    ("pid_file pidfile ports_file_dir", Unneeded, "this is up to the service manager"),
    ("cipher_suites curve_preferences min_version", Unneeded, "the node offers TLS 1.2 and 1.3 with current ciphers"),
    (
        "timeout handshake_timeout write_* max_pending max_control_line ping_* lame_duck_* compress* ack_wait \
         max_ack_pending reconnect_error_reports connect_error_reports disable_sublist_cache \
         no_sublist_cache max_closed_clients no_fast_producer_stall",
        Unneeded,
        "the node has its own value",
    ),
    (
        "server_tags server_metadata prof_* http_base_path ocsp* no_system_account no_sys_acc no_header_support \
         max_sub_tokens max_subscription_tokens proxies feature_flags",
        Differs,
        "no equivalent",
    ),
];

pub(crate) fn translate(
    main: &File,
    account: Option<&str>,
    files: &mut Files<'_>,
    plan: &mut Plan,
) -> Result<(), Error> {
    let mut config = syntax::parse(main, files)?;
    if config.0.is_empty() {
        // It would give a node that admits everybody.
        return Err(main.whole().error("it has no settings"));
    }
    let nats = listener(&mut config, Protocol::Nats, main.whole(), plan)?;
    let mut all = Vec::from_iter(nats.clone());
    for (names, protocol) in [("websocket ws", Protocol::WebSocket), ("mqtt", Protocol::Mqtt)] {
        if let Some(value) = config.take(names) {
            all.extend(other_listener(value, protocol, plan)?);
        }
    }
    users::translate(&mut config, account, &mut all, main.whole(), plan)?;
    listeners::translate(&all, files, plan)?;

    if let Some((name, at)) = config.read("server_name", Value::text)? {
        plan.set("name", name, &at);
    }
    if let Some(((address, at), nats)) = config.read("client_advertise", Value::text)?.zip(nats.as_ref()) {
        let port = if address.contains(':') { String::new() } else { format!(":{}", nats.port) };
        plan.set("protocols.advertise", vec![format!("{}://{address}{port}", nats.scheme())], &at);
    }
    monitoring(&mut config, nats.and_then(|nats| nats.host), plan)?;
    if let Some((bytes, at)) = config.read("max_payload", Value::number)?.filter(|(bytes, _)| *bytes > 0) {
        plan.set("limits.max_message_bytes", format!("{}B", bytes.min(MAX_PAYLOAD)), &at);
        if bytes > MAX_PAYLOAD {
            plan.differs(&at, "max_payload: a message has at most 64 MiB");
        }
        if bytes > MAX_STORED && jetstream::is_enabled(&config) {
            plan.differs(&at, "max_payload: a stream holds no message above 16 MiB");
        }
    }
    let counts = [
        ("max_connections max_conn", "limits.max_clients"),
        ("max_subscriptions max_subs", "limits.max_subscriptions_per_client"),
    ];
    for (names, key) in counts {
        match config.read(names, Value::number)? {
            Some((count, at)) if count > 0 => plan.set(key, count, &at),
            Some((_, at)) => plan.remark(Unneeded, &at, format_args!("the node has its own limit, {key}")),
            None => {}
        }
    }
    for (key, at) in config.rest() {
        if !plan.leave_out(&key, &at, ADVICE) && plan.logins.is_none() {
            // A misspelt `authorization` must not leave the node open.
            return Err(at.error(format_args!("unknown key {key:.64}: correct or remove it")));
        }
    }
    Ok(())
}

/// Splits `HOST:PORT`, `:PORT` or `PORT`.
fn address(value: Value) -> Result<(Option<String>, u16, Place), Error> {
    let (text, at) = value.text()?;
    let (host, port) = text.rsplit_once(':').unwrap_or(("", &text));
    Ok(((!host.is_empty()).then(|| parse_host(host, &at)).transpose()?, parse_nats_port(port, &at)?, at))
}

/// -1 lets the system choose.
fn parse_nats_port(text: &str, at: &Place) -> Result<u16, Error> {
    if text == "-1" { Ok(0) } else { parse_port(text, at) }
}

/// Takes the address and `tls` from a block. `None` if the block has no port.
fn listener(block: &mut Map, protocol: Protocol, mut at: Place, plan: &mut Plan) -> Result<Option<Listener>, Error> {
    let (mut host, mut port) = (None, None);
    if let Some((given_host, given_port, place)) = block.read("listen", address)? {
        (host, port, at) = (given_host, Some(given_port), place);
    }
    if let Some((text, at)) = block.read("host net", Value::text)?.filter(|(text, _)| !text.is_empty()) {
        host = Some(parse_host(&text, &at)?);
    }
    if let Some((text, place)) = block.read("port", Value::text)? {
        // 0 stands for the default.
        port = (text != "0").then(|| parse_nats_port(&text, &place)).transpose()?;
        at = place;
    }
    let tls = block.take("tls").map(|value| tls(value, plan)).transpose()?;
    let port = port.or_else(|| (protocol == Protocol::Nats).then_some(DEFAULT_PORT));
    // For nats-server, 0.0.0.0 includes IPv6.
    let host = host.filter(|host| host != "0.0.0.0");

    let guest = if protocol == Protocol::Nats { None } else { block.take("no_auth_user") };
    if let Some(guest) = &guest {
        plan.differs(&guest.at, "no_auth_user: only that of the server is imported, so this listener needs a login");
    }
    Ok(port.map(|port| Listener { at, protocol, host, port, interface: None, tls, has_own_guest: guest.is_some() }))
}

fn tls(value: Value, plan: &mut Plan) -> Result<Tls, Error> {
    let (at, mut block) = (value.at.clone(), value.map()?);
    if let Some(several) = block.take("certs certificates") {
        plan.differs(&several.at, "certs: only the first certificate is used");
        if let Some(first) = several.list().into_iter().next() {
            block.0.extend(first.map()?.0);
        }
    }
    let files = block.read("cert_file", Value::text)?.zip(block.read("key_file", Value::text)?);
    let (certificate, key) = files.ok_or_else(|| at.error("tls needs cert_file and key_file"))?;
    let maps = block.read("verify_and_map", Value::flag)?.unwrap_or(false);
    let verifies = block.read("verify", Value::flag)?.unwrap_or(false) || maps;
    for key in ["pinned_certs", "ocsp_peer"] {
        if let Some(value) = block.take(key).filter(|value| value.clone().flag() != Ok(false)) {
            let problem = "Sinew accepts every certificate of ca_file; remove this key to allow that";
            return Err(value.at.error(format_args!("{key}: {problem}")));
        }
    }
    let client_ca = block.read("ca_file", Value::text)?.filter(|_| verifies);
    if verifies && client_ca.is_none() {
        return Err(at.error("verifying clients needs a ca_file: Sinew does not use the system's authorities"));
    }
    block.rest().for_each(|(key, at)| _ = plan.leave_out(&key, &at, ADVICE));
    Ok(Tls { certificate, key, client_ca, login: if maps { &["email", "dns", "uri", "subject"] } else { &[] } })
}

/// The block `websocket` or `mqtt`.
fn other_listener(value: Value, protocol: Protocol, plan: &mut Plan) -> Result<Option<Listener>, Error> {
    let (at, mut block) = (value.at.clone(), value.map()?);
    let listener = listener(&mut block, protocol, at.clone(), plan)?;
    if let Some(own) = block.take("authorization authentication") {
        plan.differs(&own.at, "this listener has a login of its own, so it is left out");
        return Ok(None);
    }
    if protocol == Protocol::Mqtt {
        plan.differs(&at, "mqtt: the retained messages and sessions in JetStream are not copied");
    } else if listener.is_some() {
        block.take("no_tls");
        let listed = block.take("allowed_origins allowed_origin allow_origins allow_origin origins origin");
        let origins = listed.map(Value::list).unwrap_or_default().into_iter().map(|origin| Ok(origin.text()?.0));
        let origins = origins.collect::<Result<Vec<_>, Error>>()?;
        if block.read("same_origin", Value::flag)? == Some(true) {
            plan.differs(&at, "same_origin: add the host name of the pages to http.origins");
        } else {
            plan.set("http.origins", if origins.is_empty() { vec!["*".to_owned()] } else { origins }, &at);
        }
    }
    block.rest().for_each(|(key, at)| _ = plan.leave_out(&key, &at, ADVICE));
    Ok(listener)
}

/// By default the monitoring port is on the host of the client port.
fn monitoring(config: &mut Map, client_host: Option<String>, plan: &mut Plan) -> Result<(), Error> {
    let Some((host, port, at)) = config.read("http http_port monitor_port", address)? else { return Ok(()) };
    let host = host.or(client_host).unwrap_or_else(|| "0.0.0.0".to_owned()).replace("localhost", "127.0.0.1");
    if !matches!(host.as_str(), "127.0.0.1" | "::1") {
        // nats-server shows these pages to everyone who reaches the port.
        plan.set("protocols.open_monitoring", true, &at);
    }
    plan.set("admin", authority(&host, port), &at);
    Ok(())
}
