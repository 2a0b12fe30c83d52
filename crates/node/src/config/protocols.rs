//! The rules for the listeners of NATS, MQTT and HTTP.

use sinew_link::{ListenAddress, Proxies};

use super::values::split;
use super::{Invalid, Settings};

/// Splits the values of `listen` into those for Sinew's own protocol and the others.
pub(super) fn partition(values: &[String]) -> (Vec<String>, Vec<String>) {
    split(values).map(str::to_owned).partition(|text| !ListenAddress::has_scheme(text))
}

impl Settings {
    /// Whether the retained values of SDK clients are persistent.
    pub(crate) fn persists_retained(&self) -> bool {
        self.persist_retained || self.protocol_listeners.iter().any(|address| address.scheme().starts_with("mqtt"))
    }

    /// The load balancers. Validation has checked their addresses.
    pub(crate) fn proxies(&self) -> Proxies {
        Proxies::new(&self.proxy_from, &self.proxy_ports).unwrap_or_default()
    }

    /// A mistyped port would open the intended listener to clients without a certificate.
    fn validate_client_ca_ports(&self) -> Result<(), Invalid> {
        let ports = &self.tls_client_ca_ports;
        let has_tls =
            |port: u16| self.protocol_listeners.iter().any(|address| address.is_tls() && address.port() == port);

        let problem = if ports.is_empty() {
            return Ok(());
        } else if self.tls_client_ca.is_none() {
            "it needs the authority of the certificates: add --set tls.client_ca=FILE".to_owned()
        } else if let Some(port) = ports.iter().find(|port| !has_tls(**port)) {
            format!("no listener for nats+tls, mqtts or https has the port {port}")
        } else if let Some(port) = self.tls_login_ports.iter().find(|port| !ports.contains(port)) {
            format!("it lacks the port {port} of tls.login_ports")
        } else {
            return Ok(());
        };
        Err(Invalid { key: "tls.client_ca_ports", problem })
    }

    pub(super) fn validate_protocols(&self) -> Result<(), Invalid> {
        if self.proxy_from.is_empty() && !self.proxy_ports.is_empty() {
            let problem = "it needs the addresses of the load balancers: add --set proxy.from=ADDRESS".to_owned();
            return Err(Invalid { key: "proxy.ports", problem });
        }
        if !self.tls_login.is_empty() && self.tls_client_ca.is_none() {
            let problem = "it needs the authority of the certificates: add --set tls.client_ca=FILE".to_owned();
            return Err(Invalid { key: "tls.login", problem });
        }
        if self.tls_login.is_empty() && !self.tls_login_ports.is_empty() {
            let problem = "it needs the field that is the login: add --set tls.login=common_name".to_owned();
            return Err(Invalid { key: "tls.login_ports", problem });
        }
        self.validate_client_ca_ports()?;
        let lacks_certificate = self.tls_certificate.is_none() || self.tls_key.is_none();
        if let Some(address) = self.protocol_listeners.iter().find(|address| address.is_tls() && lacks_certificate) {
            let problem = format!("{address} needs a certificate: add --set tls.certificate=FILE --set tls.key=FILE");
            return Err(Invalid { key: "protocols.listen", problem });
        }
        if let Some(address) =
            self.protocol_advertise.iter().find(|address| address.is_wildcard() || address.port() == 0)
        {
            let problem = format!("clients can't connect to {address}: name this node's host and port");
            return Err(Invalid { key: "protocols.advertise", problem });
        }
        Ok(())
    }
}
