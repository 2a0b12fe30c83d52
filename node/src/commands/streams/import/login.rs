//! Where the old server is, and how the import logs in there.

use std::path::Path;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use sinew_access::{decode_nkey_seed, encode_nkey};
use sinew_link::Identity;

use crate::exit::usage;

/// `[SCHEME://][USER:PASSWORD@|TOKEN@]HOST[:PORT]`.
pub(super) struct Url<'a> {
    pub(super) is_tls: bool,
    login: &'a str,
    pub(super) host: &'a str,
    pub(super) port: u16,
}

impl<'a> Url<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let text = text.trim().trim_end_matches('/');
        let (is_tls, rest) = match text.split_once("://") {
            None => (false, text),
            Some(("nats", rest)) => (false, rest),
            Some(("tls" | "nats+tls", rest)) => (true, rest),
            Some(_) => return Err(usage("the server must be nats://HOST:PORT or tls://HOST:PORT")),
        };

        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let with_port = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = with_port.unwrap_or((address, 4222));
        Ok(Self { is_tls, login, host: host.trim_matches(['[', ']']), port })
    }

    /// The fields of the `CONNECT` that answers this `INFO`.
    pub(super) fn connect(&self, info: &Value, nkey: Option<&Path>) -> Result<Value> {
        let mut connect =
            json!({ "verbose": false, "headers": true, "no_responders": true, "name": "sinew stream import" });
        let decoded = |text: &str| Value::from(percent_encoding::percent_decode_str(text).decode_utf8_lossy());
        match self.login.split_once(':') {
            Some((user, password)) => {
                connect["user"] = decoded(user);
                connect["pass"] = decoded(password);
            }
            None if self.login.is_empty() => {}
            None => connect["auth_token"] = decoded(self.login),
        }

        if let Some(path) = nkey {
            let nonce = info["nonce"].as_str().context("the server has no users with nkeys")?;
            sign(&mut connect, nonce, path).with_context(|| path.display().to_string())?;
        }
        Ok(connect)
    }
}

fn sign(connect: &mut Value, nonce: &str, path: &Path) -> Result<()> {
    let bytes = std::fs::read(path)?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    let words = || text.split_whitespace();
    let seed =
        words().find_map(decode_nkey_seed).context("it holds no seed of a user (58 characters, starting with SU)")?;

    let key = Identity::from_seed(seed);
    connect["sig"] = URL_SAFE_NO_PAD.encode(key.sign(nonce.as_bytes())).into();
    match words().find(|word| word.starts_with("eyJ")) {
        Some(jwt) => connect["jwt"] = jwt.into(),
        None => connect["nkey"] = encode_nkey(key.peer_id()).into(),
    }
    Ok(())
}
