//! Turns the listeners of either server into settings. Sinew has one set of TLS files for all of them.

use std::net::IpAddr;

use crate::files::Files;
use crate::place::{Error, Place};
use crate::plan::Plan;

/// A value and the line that gives it.
pub(crate) type Given = (String, Place);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Mqtt,
    Nats,
    WebSocket,
}

#[derive(Debug, Clone)]
pub(crate) struct Listener {
    pub(crate) at: Place,
    pub(crate) protocol: Protocol,
    /// `None` for all addresses of IPv4 and IPv6.
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
    pub(crate) interface: Option<String>,
    pub(crate) tls: Option<Tls>,
    /// It has a `no_auth_user` in place of the server's.
    pub(crate) has_own_guest: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Tls {
    pub(crate) certificate: Given,
    pub(crate) key: Given,
    /// Set if clients need a certificate.
    pub(crate) client_ca: Option<Given>,
    /// The fields of that certificate that are the login, as `tls.login` names them.
    pub(crate) login: &'static [&'static str],
}

impl Listener {
    pub(crate) fn is_local(&self) -> bool {
        self.host
            .as_deref()
            .is_some_and(|host| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
    }

    /// Whether everybody who reaches the host can try a password.
    pub(crate) fn is_public(&self) -> bool {
        matches!(self.host.as_deref(), None | Some("0.0.0.0" | "::"))
            && self.interface.is_none()
            && !self.needs_certificate()
    }

    fn needs_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some())
    }

    pub(crate) fn maps_certificates(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.login.is_empty())
    }

    /// Whether logins cross the network unencrypted.
    pub(crate) fn is_plain(&self) -> bool {
        self.tls.is_none() && !self.is_local()
    }

    /// `HOST:PORT` for a client on the same machine.
    pub(crate) fn local_address(&self) -> String {
        match self.host.as_deref() {
            None | Some("0.0.0.0") => authority("127.0.0.1", self.port),
            Some("::") => authority("::1", self.port),
            Some(host) => authority(host, self.port),
        }
    }

    pub(crate) const fn scheme(&self) -> &'static str {
        match (self.protocol, self.tls.is_some()) {
            (Protocol::Mqtt, false) => "mqtt",
            (Protocol::Mqtt, true) => "mqtts",
            (Protocol::Nats, false) => "nats",
            (Protocol::Nats, true) => "nats+tls",
            (Protocol::WebSocket, false) => "http",
            (Protocol::WebSocket, true) => "https",
        }
    }
}

pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn parse_port(text: &str, at: &Place) -> Result<u16, Error> {
    text.parse().map_err(|_| at.error("a port is a number up to 65535"))
}

pub(crate) fn parse_host(text: &str, at: &Place) -> Result<String, Error> {
    let host = text.trim_start_matches('[').trim_end_matches(']');
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let is_valid = is_name || host.parse::<IpAddr>().is_ok();
    is_valid.then(|| host.to_owned()).ok_or_else(|| at.error("expected an IP address or a host name"))
}

/// Sets the listeners and the TLS files. `plan.logins` must be final.
pub(crate) fn translate(listeners: &[Listener], files: &mut Files<'_>, plan: &mut Plan) -> Result<(), Error> {
    let any = if files.host.has_ipv6() { "::" } else { "0.0.0.0" };
    let url = |listener: &Listener| {
        let interface = listener.interface.as_ref().map(|name| format!("?interface={name}")).unwrap_or_default();
        format!(
            "{}://{}{interface}",
            listener.scheme(),
            authority(listener.host.as_deref().unwrap_or(any), listener.port)
        )
    };
    plan.require("protocols.listen", listeners.iter().map(url).collect::<Vec<_>>());
    if plan.logins.is_none() && !listeners.iter().all(Listener::is_local) {
        plan.require("open", true);
    }

    let secured: Vec<_> = listeners.iter().filter_map(|listener| Some((listener, listener.tls.as_ref()?))).collect();
    let Some((_, first)) = secured.first() else { return Ok(()) };
    let client_ca = secured.iter().find_map(|(_, tls)| tls.client_ca.as_ref());
    let paths =
        [("tls.certificate", Some(&first.certificate)), ("tls.key", Some(&first.key)), ("tls.client_ca", client_ca)];
    for (key, (named, at)) in paths.into_iter().filter_map(|(key, given)| Some((key, given?))) {
        let found = files.locate(named, at).map(|path| path.to_string_lossy().into_owned());
        if found.is_none() {
            plan.differs(at, format_args!("{named} does not exist here: correct {key} before you start the node"));
        }
        plan.require(key, found.as_deref().unwrap_or(named));
    }

    let verifying = listeners.iter().filter(|listener| listener.needs_certificate());
    let ports: Vec<_> = verifying.map(|listener| i64::from(listener.port)).collect();
    for (listener, tls) in &secured {
        if tls.certificate.0 != first.certificate.0 {
            let used = &first.certificate.1;
            plan.differs(&tls.certificate.1, format_args!("all TLS listeners use one certificate, that of {used}"));
        }
        match (client_ca, &tls.client_ca) {
            (Some((named, used)), Some((own, at))) if own != named => {
                return Err(at.error(format_args!("all listeners trust the same authorities: use the file of {used}")));
            }
            (Some((_, used)), None) if ports.contains(&i64::from(listener.port)) => {
                plan.differs(
                    &listener.at,
                    format_args!("all clients on this port need a certificate from the authority of {used}"),
                );
            }
            (Some(_), None) => plan.require("tls.client_ca_ports", ports.clone()),
            _ => {}
        }
    }

    close_own_ports(listeners, plan);
    certificate_logins(listeners, plan)
}

/// A node's own ports ask for no certificate, and every user of its host can reach them.
fn close_own_ports(listeners: &[Listener], plan: &mut Plan) {
    let Some(first) = listeners.first().filter(|_| listeners.iter().all(Listener::needs_certificate)) else { return };
    plan.require("http.local_port", "off");

    // An access list would guard the ports for the SDK and for other nodes.
    if plan.logins.is_none() {
        plan.require("mesh.listen", "off");
        plan.needs_socket_only = true;
        plan.differs(
            &first.at,
            "all clients need a certificate, so no node can join, and sinew needs --server with the socket in listen",
        );
    }
}

fn certificate_logins(listeners: &[Listener], plan: &mut Plan) -> Result<(), Error> {
    let secured = || listeners.iter().filter_map(|listener| Some((listener, listener.tls.as_ref()?.login)));
    let Some((first, fields)) = secured().find(|(_, fields)| !fields.is_empty()) else { return Ok(()) };
    let mapping = listeners.iter().filter(|listener| listener.maps_certificates());
    let ports: Vec<_> = mapping.map(|listener| i64::from(listener.port)).collect();

    if fields.contains(&"subject") {
        plan.differs(
            &first.at,
            "a subject with a private or rare attribute cannot be a login; the node logs its number",
        );
    }

    plan.require("tls.login", fields.to_vec());
    for (other, _) in secured().filter(|(_, own)| *own != fields) {
        if ports.contains(&i64::from(other.port)) {
            return Err(other
                .at
                .error(format_args!("this listener must take the login from a certificate as {} does", first.at)));
        }
        plan.require("tls.login_ports", ports.clone());
    }
    Ok(())
}
