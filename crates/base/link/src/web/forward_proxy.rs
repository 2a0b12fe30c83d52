//! The proxy that `HTTPS_PROXY` and `NO_PROXY` choose for a `wss://` or `https://` address. No other uses one.

use std::io;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use hyper::{Request, header};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use crate::address::{HTTPS_PORT, WebAddress, authority, host_and_port, is_loopback_host};

/// It has no `Debug`, because it holds a password.
pub(super) struct ForwardProxy {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) tls: bool,
    /// `user:password` in base64.
    login: Option<String>,
}

impl ForwardProxy {
    pub(super) fn of_environment(target: WebAddress<'_>) -> io::Result<Option<Self>> {
        let exceptions = variable(["no_proxy", "NO_PROXY"]).unwrap_or_default();
        if is_loopback_host(target.host) || exceptions.split([',', ' ']).any(|entry| exempts(entry.trim(), target)) {
            return Ok(None);
        }

        let invalid =
            || io::Error::other("HTTPS_PROXY must be http://[USER:PASSWORD@]HOST:PORT, or the same with https");
        variable(["https_proxy", "HTTPS_PROXY"]).map(|url| Self::parse(url.trim()).ok_or_else(invalid)).transpose()
    }

    fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let tls = match scheme.to_ascii_lowercase().as_str() {
            "http" => false,
            "https" => true,
            _ => return None,
        };

        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        let login = login.map(|login| {
            let empty_password = (!login.contains(':')).then_some(b':');
            BASE64.encode(percent_decode_str(login).chain(empty_password).collect::<Vec<u8>>())
        });

        let (host, port) = host_and_port(rest, if tls { HTTPS_PORT } else { 80 }).ok()?;
        Some(Self { host, port, tls, login })
    }

    /// Asks for a tunnel. The proxy resolves the name, which this host may be unable to do.
    pub(super) fn request(&self, target: WebAddress<'_>) -> io::Result<Request<Bytes>> {
        let target = authority(target.host, target.port);
        let mut request = Request::connect(&target).header(header::HOST, &target);
        if let Some(login) = &self.login {
            request = request.header(header::PROXY_AUTHORIZATION, format!("Basic {login}"));
        }
        request.body(Bytes::new()).map_err(io::Error::other)
    }
}

fn variable(names: [&str; 2]) -> Option<String> {
    names.into_iter().filter_map(|name| std::env::var(name).ok()).find(|value| !value.trim().is_empty())
}

/// Whether an entry of `NO_PROXY` covers the target: `*`, a network, or an IP address or domain with an optional port.
fn exempts(entry: &str, target: WebAddress<'_>) -> bool {
    if let Some(network) = entry.parse::<IpNet>().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from)) {
        return target.host.parse().is_ok_and(|ip: IpAddr| network.contains(&ip));
    }

    let Ok((domain, port)) = host_and_port(entry.trim_start_matches('*'), target.port) else { return entry == "*" };
    let dotted = |name: &str| format!(".{}", name.trim_matches('.').to_ascii_lowercase());
    port == target.port && dotted(target.host).ends_with(&dotted(&domain))
}
