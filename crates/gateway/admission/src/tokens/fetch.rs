//! Downloads the keys of a provider. Only the signed list and the provider choose the address, never a token.

use std::io::{self, Error};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, StatusCode, header};
use serde_json::Value;
use sinew_access::{Keys, Provider, SecureUrl};
use sinew_link::{HttpConnection, connect_to_web};

use super::jwt::Key;

/// A larger answer, or one with more keys, counts as a failure.
const MAX_BYTES: usize = 256 << 10;
const MAX_KEYS: usize = 64;

/// Has no timeout.
pub(super) async fn keys(provider: &Provider) -> io::Result<Vec<Key>> {
    let url = match &provider.keys {
        Keys::Listed(keys) => return Ok(keys.iter().map(Key::listed).collect()),
        Keys::At(url) => url.clone(),
        Keys::Discovered(url) => discover(url, &provider.issuer).await?,
    };

    let set = get(&url).await?;
    let keys = set["keys"].as_array().filter(|keys| keys.len() <= MAX_KEYS);
    let keys = keys.ok_or_else(|| Error::other(format!("{} is no JWK Set of up to {MAX_KEYS} keys", url.path)))?;
    Ok(keys.iter().filter_map(Key::from_jwk).collect())
}

async fn discover(url: &SecureUrl, issuer: &str) -> io::Result<SecureUrl> {
    let configuration = get(url).await?;
    if configuration["issuer"] != issuer {
        return Err(Error::other(format!("it calls itself {:.200}", configuration["issuer"].to_string())));
    }

    // A provider on another host must not send the node to a plain port on its own.
    let keys = configuration["jwks_uri"].as_str().and_then(|text| text.parse::<SecureUrl>().ok());
    keys.filter(|keys| keys.tls || !url.tls).ok_or_else(|| Error::other("it names no jwks_uri with https"))
}

async fn get(url: &SecureUrl) -> io::Result<Value> {
    let request = Request::get(&url.path)
        .header(header::HOST, &url.authority)
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .body(Bytes::new())
        .map_err(Error::other)?;

    let stream = connect_to_web(&url.host, url.port, url.tls).await?;
    let mut connection = HttpConnection::over(stream).await?;

    let response = connection.send(request).await?;
    if response.status() != StatusCode::OK {
        return Err(Error::other(format!("{}{} answers {}", url.authority, url.path, response.status())));
    }

    let body = Limited::new(response.into_body(), MAX_BYTES).collect().await.map_err(Error::other)?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| Error::other(format!("{} is no JSON: {error}", url.path)))
}
