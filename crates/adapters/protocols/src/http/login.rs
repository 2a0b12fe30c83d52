//! The paths about the login itself: `GET /whoami` and `POST /ticket`.

use axum::http::Method;
use axum::response::Response;
use serde_json::{Map, Value, json};
use sinew_access::Verb;
use sinew_wire::SecretLogin;

use super::admin;
use super::asked::Asked;
use super::client::Login;
use super::error::{HttpError, ok};
use super::realm_tickets::RealmTickets;
use super::tickets::{LIFETIME, MAX_URL_BYTES, Target};
use super::{message, routes};
use crate::connection::Remote;
use crate::session::ClientSession;

pub(super) fn who_am_i(session: &ClientSession, remote: Remote) -> Response {
    let (permissions, context) = (session.permit().permissions(), session.context());
    let allowed = |verb: Verb| (verb.as_str().to_owned(), Value::from(permissions.allowed_texts(verb)));
    let verbs = Verb::ALL.into_iter().filter(|verb| permissions.lists(*verb));
    ok(&json!({
        "name": permissions.name().map(ToString::to_string),
        "access_list": context.gateway.has_access_list(),
        "admin": admin::is_admin(session.permit(), remote),
        "allowed": permissions.is_enforced().then(|| verbs.map(allowed).collect::<Map<_, _>>()),
    }))
}

pub(super) async fn ticket(login: &mut Login, tickets: &RealmTickets, asked: Asked) -> Result<Response, HttpError> {
    let body = message::read_body(asked.request.into_body(), login.session.context()).await?;
    if body.len() > MAX_URL_BYTES || login.credentials.secret_bytes() > SecretLogin::MAX_BYTES {
        return Err(HttpError::bad_request(format!(
            "the URL of a ticket may have {MAX_URL_BYTES} bytes, and its login {}",
            SecretLogin::MAX_BYTES
        )));
    }
    let url = without_origin(std::str::from_utf8(&body).unwrap_or_default().trim());
    let path = url.split('?').next().unwrap_or_default();
    if !url.starts_with('/') || !routes::matching(path).any(|route| route.accepts(&Method::GET)) {
        return Err(HttpError::bad_request("the body must be a URL that GET reads, such as /sub/sensors.**"));
    }
    if Target::of(url).joins_a_group() {
        return Err(HttpError::bad_request(
            "a ticket only reads, and a queue group takes messages from its other members",
        ));
    }
    let ticket = tickets.issue(url, login.session.login(), login.credentials.clone());
    let url = format!("{url}{}ticket={ticket}", if url.contains('?') { '&' } else { '?' });
    Ok(ok(&json!({ "ticket": ticket, "url": url, "expires_seconds": LIFETIME.as_secs() })))
}

fn without_origin(url: &str) -> &str {
    let after_scheme = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    after_scheme.map_or(url, |rest| rest.find('/').map_or("", |path| &rest[path..]))
}
