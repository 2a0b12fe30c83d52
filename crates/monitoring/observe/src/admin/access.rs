//! Access control of the admin server.
//!
//! Local requests (from loopback or from the server's own address) need no token. Remote requests need it, except for
//! the paths in [`OPEN`]. A local request must also name this host in its `Host` header. That stops pages from other
//! sites in a local browser (DNS rebinding). A request that [`TrustLoopback`] distrusts is remote.
//!
//! On a node with an access list, local requests need the token too, or else the [`LocalPass`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use serde_json::json;
use subtle::ConstantTimeEq;

use super::config::Guard;
use super::error::error;
use super::pass::LocalPass;
use crate::loopback::TrustLoopback;

/// The health endpoints.
pub(crate) const HEALTH: [&str; 3] = ["/livez", "/readyz", "/healthz"];

/// Paths that need no token, for orchestrators, load balancers and metrics collectors.
const OPEN: [&str; 4] = [HEALTH[0], HEALTH[1], HEALTH[2], "/metrics"];

/// This path and those below it take the node out, so even local requests need the token if there is one.
const DRAIN: &str = "/api/v1/drain";

/// The cookie that holds the token.
const COOKIE: &str = "sinew_token";

/// The access rule of one admin server.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    pub(crate) token: Option<String>,
    /// The paths that the operator has opened too.
    pub(crate) open: Vec<&'static str>,
    pub(crate) trust_loopback: TrustLoopback,
    pub(crate) guard: Option<Arc<dyn Guard>>,
}

/// The remote and local address of a request's connection, stored as a request extension.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Endpoints {
    from: IpAddr,
    to: IpAddr,
}

impl Endpoints {
    pub(crate) fn new(from: SocketAddr, to: SocketAddr) -> Self {
        Self { from: from.ip().to_canonical(), to: to.ip().to_canonical() }
    }

    fn are_on_one_host(self) -> bool {
        self.from.is_loopback() || self.from == self.to
    }
}

/// The access decision for a request.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Allowed,
    /// The URL carries the token, which is to be moved into a cookie.
    TokenInUrl,
    /// A local request whose `Host` header names another host.
    WrongHost,
    /// A request from this host that does not count as local, and has no token.
    Distrusted,
    /// The token is missing, or wrong (`tried`).
    Unauthorized {
        tried: bool,
    },
}

impl Access {
    fn evaluate(&self, ends: Option<Endpoints>, uri: &Uri, headers: &HeaderMap) -> Verdict {
        if OPEN.contains(&uri.path()) || self.open.contains(&uri.path()) {
            return Verdict::Allowed;
        }
        let in_url = uri.query().filter(|_| uri.path() == "/").and_then(token_in_query);
        if in_url.is_some_and(|token| self.is_token(token)) {
            return Verdict::TokenInUrl;
        }
        let in_header = bearer(headers).or_else(|| cookie(headers));
        if in_header.is_some_and(|token| self.is_token(token)) {
            return Verdict::Allowed;
        }
        let ends = ends.filter(|ends| ends.are_on_one_host());
        if ends.is_some() && bearer(headers).is_some_and(|secret| self.is_pass(secret)) {
            return Verdict::Allowed;
        }
        let needs_token = self.if_secured().is_some() || (uri.path().starts_with(DRAIN) && self.token.is_some());
        let tried = in_url.or(in_header).is_some();

        match ends.filter(|_| !needs_token) {
            Some(_) if self.trust_loopback.distrusts(headers) && tried => Verdict::Unauthorized { tried },
            Some(_) if self.trust_loopback.distrusts(headers) => Verdict::Distrusted,
            Some(ends) if is_own_name(headers, ends.to) => Verdict::Allowed,
            Some(_) => Verdict::WrongHost,
            None => Verdict::Unauthorized { tried },
        }
    }

    fn if_secured(&self) -> Option<&dyn Guard> {
        self.guard.as_deref().filter(|guard| guard.is_secured())
    }

    fn token(&self) -> Option<&str> {
        self.token.as_deref().or_else(|| self.if_secured()?.generated_token())
    }

    fn is_token(&self, given: &str) -> bool {
        self.token().is_some_and(|token| is_same(token, given))
    }

    fn is_pass(&self, given: &str) -> bool {
        self.guard.as_ref().is_some_and(|guard| is_same(guard.pass().secret(), given))
    }

    /// The file of the pass, for a request from this host that no proxy has forwarded.
    async fn pass_file(&self, ends: Option<Endpoints>, headers: &HeaderMap) -> Option<String> {
        let is_local = ends?.are_on_one_host() && !TrustLoopback::UnlessForwarded.distrusts(headers);
        let guard = self.guard.clone().filter(|_| is_local)?;
        let path = tokio::task::spawn_blocking(move || guard.pass_file()).await.ok()??;
        path.into_os_string().into_string().ok()
    }
}

/// Takes constant time, so that timing does not reveal how much of a guess is right.
fn is_same(secret: &str, given: &str) -> bool {
    secret.as_bytes().ct_eq(given.as_bytes()).into()
}

/// Whether the request has exactly one `Host` header, and it names this host.
fn is_own_name(headers: &HeaderMap, own: IpAddr) -> bool {
    let mut hosts = headers.get_all(header::HOST).iter();
    let (Some(host), None) = (hosts.next().and_then(|host| host.to_str().ok()), hosts.next()) else { return false };
    let name = match host.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => host.split(':').next().unwrap_or_default(),
    };
    let is_own = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.to_canonical() == own;
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(is_own)
}

/// Middleware that passes a request on or rejects it.
pub(crate) async fn check(State(access): State<Access>, request: Request, next: Next) -> Response {
    // A request without addresses is treated as remote.
    let ends = request.extensions().get::<Endpoints>().copied();
    let is_page = request.uri().path() == "/";
    let problem = match access.evaluate(ends, request.uri(), request.headers()) {
        Verdict::Allowed => return next.run(request).await,
        Verdict::TokenInUrl => return set_cookie(access.token().unwrap_or_default()),
        Verdict::WrongHost => {
            let own = ends.map(|ends| ends.to);
            let detail = json!({ "allowed": ["localhost", "127.0.0.1", "[::1]", own] });
            return error(StatusCode::FORBIDDEN, "the request names another host than this one", detail);
        }
        // Without a token, the page that asks for it would lead nowhere.
        Verdict::Distrusted if is_page && access.token.is_some() => return super::dashboard::token_page(false),
        Verdict::Distrusted => format!("the admin token is missing, and {}", access.trust_loopback.explanation()),
        Verdict::Unauthorized { tried } if is_page => return super::dashboard::token_page(tried),
        Verdict::Unauthorized { tried: true } => "not the admin token of this node".to_owned(),
        Verdict::Unauthorized { tried: false } => "the admin token is missing".to_owned(),
    };

    let mut detail = json!({ "header": "Authorization: Bearer TOKEN", "cookie": COOKIE });
    if let Some(path) = access.pass_file(ends, &request.into_parts().0.headers).await {
        detail[LocalPass::FIELD] = path.into();
    }
    let refused = error(StatusCode::UNAUTHORIZED, &problem, detail);
    ([(header::WWW_AUTHENTICATE, "Bearer")], refused).into_response()
}

/// Stores the token in a cookie hidden from scripts and other sites. The redirect keeps it out of the history.
fn set_cookie(token: &str) -> Response {
    let cookie = format!("{COOKIE}={token}; Path=/; HttpOnly; SameSite=Strict");
    let headers = [(header::SET_COOKIE, cookie), (header::CACHE_CONTROL, "no-store".to_owned())];
    (headers, Redirect::to("/")).into_response()
}

/// Tokens contain only URL-safe characters, so no decoding is needed.
fn token_in_query(query: &str) -> Option<&str> {
    query.split('&').find_map(|pair| pair.strip_prefix("token="))
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "a-token-of-thirty-one-characters";

    fn rule(token: Option<&str>) -> Access {
        Access {
            token: token.map(str::to_owned),
            open: Vec::new(),
            trust_loopback: TrustLoopback::default(),
            guard: None,
        }
    }

    fn ends(from: &str) -> Option<Endpoints> {
        let from = SocketAddr::new(from.parse().expect("an address"), 50_000);
        Some(Endpoints::new(from, SocketAddr::from(([10, 0, 0, 5], 4600))))
    }

    fn evaluate(rule: &Access, from: &str, path: &str, headers: &[(header::HeaderName, &str)]) -> Verdict {
        let map = headers.iter().map(|(name, value)| (name.clone(), value.parse().expect("a header value")));
        let uri = path.parse().expect("a path");
        rule.evaluate(ends(from), &uri, &map.collect())
    }

    #[test]
    fn a_local_request_must_name_this_host() {
        let rule = rule(Some(TOKEN));
        for own in ["localhost:4600", "LOCALHOST", "127.0.0.1:4600", "127.9.9.9", "[::1]:4600", "[::1]", "10.0.0.5:1"] {
            let verdict = evaluate(&rule, "127.0.0.1", "/api/v1/node", &[(header::HOST, own)]);
            assert_eq!(verdict, Verdict::Allowed, "{own}");
            assert_eq!(evaluate(&rule, "::ffff:127.0.0.1", "/", &[(header::HOST, own)]), Verdict::Allowed, "{own}");
            assert_eq!(
                evaluate(&rule, "10.0.0.5", "/", &[(header::HOST, own)]),
                Verdict::Allowed,
                "{own}, from itself"
            );
        }
        for other in
            ["evil.example", "evil.example:4600", "localhost.evil.example", "10.0.0.6", "", "[", "127.0.0.1.nip.io"]
        {
            let verdict = evaluate(&rule, "::1", "/api/v1/node", &[(header::HOST, other)]);
            assert_eq!(verdict, Verdict::WrongHost, "{other}");
        }
        assert_eq!(evaluate(&rule, "127.0.0.1", "/", &[]), Verdict::WrongHost, "it names none");
        let twice = [(header::HOST, "localhost"), (header::HOST, "evil.example")];
        assert_eq!(evaluate(&rule, "127.0.0.1", "/", &twice[..1]), Verdict::Allowed);
        let mut map: HeaderMap = HeaderMap::new();
        twice.iter().for_each(|(name, value)| _ = map.append(name, value.parse().expect("a header value")));
        let uri = Uri::from_static("/");
        assert_eq!(rule.evaluate(ends("127.0.0.1"), &uri, &map), Verdict::WrongHost, "two names");
    }

    #[test]
    fn a_remote_request_needs_the_token() {
        let with = rule(Some(TOKEN));
        let bearer = format!("Bearer {TOKEN}");
        let cookie = format!("theme=dark; {COOKIE}={TOKEN}");
        let own = (header::HOST, "localhost");
        let unknown = |tried| Verdict::Unauthorized { tried };
        let ask = |headers: &[(header::HeaderName, &str)]| evaluate(&with, "192.0.2.7", "/api/v1/node", headers);
        assert_eq!(ask(std::slice::from_ref(&own)), unknown(false), "a name alone opens nothing");
        assert_eq!(ask(&[(header::AUTHORIZATION, &bearer)]), Verdict::Allowed);
        assert_eq!(ask(&[(header::COOKIE, &cookie)]), Verdict::Allowed);
        assert_eq!(ask(&[(header::AUTHORIZATION, "Bearer another-token")]), unknown(true));
        assert_eq!(ask(&[(header::AUTHORIZATION, TOKEN)]), unknown(false), "no scheme");
        assert_eq!(ask(&[(header::COOKIE, "sinew_token=x")]), unknown(true));
        let longer_name = format!("x{COOKIE}={TOKEN}");
        assert_eq!(ask(&[(header::COOKIE, &longer_name)]), unknown(false));
        let none = rule(None);
        assert_eq!(with.evaluate(None, &Uri::from_static("/"), &HeaderMap::new()), unknown(false), "from nowhere");
        for path in ["/", "/api/v1/node", "/api/v1/live", "/dashboard/x"] {
            assert_eq!(evaluate(&none, "192.0.2.7", path, &[]), unknown(false), "{path}");
            let empty = evaluate(&none, "192.0.2.7", path, &[(header::AUTHORIZATION, "Bearer ")]);
            assert_ne!(empty, Verdict::Allowed, "{path}");
        }
        // The token also admits a request through a proxy with another host name.
        let through = [(header::HOST, "mesh.example"), (header::AUTHORIZATION, &*bearer)];
        assert_eq!(evaluate(&with, "127.0.0.1", "/api/v1/node", &through), Verdict::Allowed);
    }

    #[test]
    fn a_forwarded_request_needs_the_token() {
        let own = (header::HOST, "localhost");
        let bearer = format!("Bearer {TOKEN}");
        let ask = |trust_loopback, from, headers: &[(header::HeaderName, &str)]| {
            evaluate(&Access { trust_loopback, ..rule(Some(TOKEN)) }, from, "/api/v1/node", headers)
        };

        for name in crate::loopback::FORWARDING_HEADERS {
            let forwarded = [own.clone(), (header::HeaderName::from_static(name), "127.0.0.1")];
            for from in ["127.0.0.1", "10.0.0.5"] {
                assert_eq!(ask(TrustLoopback::UnlessForwarded, from, &forwarded), Verdict::Distrusted, "{name}");
                assert_eq!(ask(TrustLoopback::Always, from, &forwarded), Verdict::Allowed, "{name}");
            }
        }

        assert_eq!(ask(TrustLoopback::Never, "127.0.0.1", &[own]), Verdict::Distrusted);
        assert_eq!(ask(TrustLoopback::Never, "127.0.0.1", &[(header::AUTHORIZATION, &bearer)]), Verdict::Allowed);
    }

    #[test]
    fn a_token_in_the_url_is_accepted_only_for_the_page() {
        let rule = rule(Some(TOKEN));
        let ask = |path: &str| evaluate(&rule, "192.0.2.7", path, &[]);
        assert_eq!(ask(&format!("/?token={TOKEN}")), Verdict::TokenInUrl);
        assert_eq!(ask(&format!("/?a=b&token={TOKEN}")), Verdict::TokenInUrl);
        assert_eq!(ask("/?token=x"), Verdict::Unauthorized { tried: true });
        assert_eq!(ask(&format!("/api/v1/node?token={TOKEN}")), Verdict::Unauthorized { tried: false });
    }

    #[test]
    fn a_drain_needs_the_token_if_there_is_one() {
        let own = (header::HOST, "localhost");
        let bearer = format!("Bearer {TOKEN}");
        assert_eq!(evaluate(&rule(None), "127.0.0.1", DRAIN, std::slice::from_ref(&own)), Verdict::Allowed);
        let locked = rule(Some(TOKEN));
        let verdict = evaluate(&locked, "127.0.0.1", DRAIN, std::slice::from_ref(&own));
        assert_eq!(verdict, Verdict::Unauthorized { tried: false });
        assert_eq!(evaluate(&locked, "127.0.0.1", DRAIN, &[own, (header::AUTHORIZATION, &bearer)]), Verdict::Allowed);
    }

    #[test]
    fn health_endpoints_need_no_token() {
        for path in OPEN {
            assert_eq!(evaluate(&rule(None), "192.0.2.7", path, &[]), Verdict::Allowed);
            assert_eq!(evaluate(&rule(None), "127.0.0.1", path, &[(header::HOST, "evil.example")]), Verdict::Allowed);
        }
        assert_ne!(evaluate(&rule(None), "192.0.2.7", "/metrics/", &[]), Verdict::Allowed);
    }
}
