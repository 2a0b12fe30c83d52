//! Serves the dashboard from files embedded in the binary: the page at `/`, its assets under `/dashboard/`.
//!
//! The page contacts only its own node, which its content security policy enforces. Its URLs are relative, so that a
//! proxy can serve it under a prefix.

use std::collections::hash_map::DefaultHasher;
use std::hash::Hasher;
use std::sync::LazyLock;

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use sinew_console::{FILES, TOKEN_PAGE};

/// Allows only same-origin resources, and no inline scripts or styles.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The policy of the token form. No assets are served without a token, so its style is inline and allowed by hash.
const TOKEN_POLICY: &str = "default-src 'none'; style-src 'sha256-adAVp6WaPWRfMVMXQ+DAWtzmygZzgiPzVXSI+mbQTXo='; \
                            base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// Security headers sent with every file.
const HEADERS: [(HeaderName, &str); 3] = [
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "no-referrer"),
];

/// The content-based ETag of each of [`FILES`].
static TAGS: LazyLock<Vec<String>> = LazyLock::new(|| FILES.iter().map(|file| tag(file.bytes)).collect());

/// The page at `/`, and what it loads.
pub(crate) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new().route("/", get(|headers: HeaderMap| async move { file("index.html", &headers) })).route(
        "/dashboard/{*path}",
        get(|Path(path): Path<String>, headers: HeaderMap| async move { file(&path, &headers) }),
    )
}

/// The same page for the HTTP listener, where it is the console. `None` unless `path` is that of the page or an asset.
pub fn console_file(path: &str, headers: &HeaderMap) -> Option<Response> {
    match path {
        "/" => Some(file("index.html", headers)),
        "/dashboard/js/site.js" => Some(file("js/site-console.js", headers)),
        _ => Some(file(path.strip_prefix("/dashboard/")?, headers)),
    }
}

/// The form shown at `/` if the token is missing or wrong (`refused`). It submits to `/?token=T`.
pub(crate) fn token_page(refused: bool) -> Response {
    let message = if refused {
        "That is not the token of this node."
    } else {
        "Enter this node's admin token to open its live view."
    };
    let page = Html(TOKEN_PAGE.replace("<!--message-->", message));
    let own = [(header::CONTENT_SECURITY_POLICY, TOKEN_POLICY), (header::CACHE_CONTROL, "no-store")];
    (StatusCode::UNAUTHORIZED, HEADERS, own, page).into_response()
}

/// Responds with the file or 304. Browsers revalidate every time, so an upgrade never leaves a stale page.
fn file(path: &str, headers: &HeaderMap) -> Response {
    let Some((file, tag)) = FILES.iter().zip(TAGS.iter()).find(|(file, _)| file.path == path) else {
        return (StatusCode::NOT_FOUND, HEADERS, "no such file\n").into_response();
    };
    let own = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_TYPE, file.kind),
        (header::ETAG, tag),
    ];
    if is_current(headers, tag) {
        return (StatusCode::NOT_MODIFIED, HEADERS, own).into_response();
    }
    (HEADERS, own, file.bytes).into_response()
}

/// Whether the client's cached copy has this ETag (RFC 9110, `If-None-Match`).
fn is_current(headers: &HeaderMap, tag: &str) -> bool {
    let known = headers.get_all(header::IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    known.flat_map(|value| value.split(',')).any(|one| {
        let one = one.trim();
        one == "*" || one.strip_prefix("W/").unwrap_or(one) == tag
    })
}

fn tag(bytes: &[u8]) -> String {
    // The hash is stable within a build. If it changes between builds, that costs one extra download.
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    format!("\"{:016x}\"", hasher.finish())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;

    use super::*;

    fn asked(path: &str, known: Option<&str>) -> Response {
        let mut headers = HeaderMap::new();
        if let Some(known) = known {
            headers.insert(header::IF_NONE_MATCH, known.parse().expect("a header value"));
        }
        file(path, &headers)
    }

    #[test]
    fn a_cached_file_is_sent_again_only_if_it_changed() {
        let first = asked("index.html", None);
        assert_eq!(first.status(), StatusCode::OK);
        assert_eq!(first.headers()[header::CONTENT_TYPE], "text/html; charset=utf-8");
        let tag = first.headers()[header::ETAG].to_str().expect("plain text").to_owned();
        for known in [tag.clone(), format!("W/{tag}"), format!("\"other\", {tag}"), "*".to_owned()] {
            let again = asked("index.html", Some(&known));
            assert_eq!(again.status(), StatusCode::NOT_MODIFIED, "{known}");
            assert_eq!(again.headers()[header::ETAG], tag.as_str());
        }
        assert_eq!(asked("index.html", Some("\"other\"")).status(), StatusCode::OK);
        assert_eq!(asked("style.css", Some(&tag)).status(), StatusCode::OK, "each file has a tag of its own");
    }

    #[test]
    fn nothing_but_the_files_is_found() {
        for path in ["", "..", "../Cargo.toml", "/index.html", "vendor/uplot", "token.html"] {
            assert_eq!(asked(path, None).status(), StatusCode::NOT_FOUND, "{path}");
        }
    }

    #[test]
    fn the_page_names_only_files_that_are_there() {
        let text = |path: &str| {
            let file = FILES.iter().find(|file| file.path == path).expect("the file is embedded");
            std::str::from_utf8(file.bytes).expect("text")
        };
        let page = text("index.html");
        let mut named = 0;
        for part in page.split("\"dashboard/").skip(1) {
            let path = part.split('"').next().expect("split gives one part at least");
            assert_eq!(asked(path, None).status(), StatusCode::OK, "{path}");
            named += 1;
        }
        assert!(named > 0);
        for file in FILES.iter().filter(|file| file.path.starts_with("js/")) {
            let directory = file.path.rsplit_once('/').expect("it is in js/").0;
            for part in text(file.path).split(" from '.").skip(1) {
                let name = part.split('\'').next().expect("split gives one part at least");
                let path = name.strip_prefix('.').map_or_else(|| format!("{directory}{name}"), |up| format!("js{up}"));
                assert_eq!(asked(&path, None).status(), StatusCode::OK, "{path}, imported by {}", file.path);
            }
        }
        assert!(!page.contains("<style") && !page.contains("style=") && !page.contains("http"));
    }

    #[test]
    fn the_token_page_is_self_contained_and_its_policy_allows_its_style() {
        let style = TOKEN_PAGE.split("<style>").nth(1).and_then(|rest| rest.split("</style>").next());
        let hash = ring::digest::digest(&ring::digest::SHA256, style.expect("it has a style").as_bytes());
        let source = format!("'sha256-{}'", BASE64_STANDARD.encode(hash));
        assert!(TOKEN_POLICY.contains(&source), "the policy must name {source}");
        for outside in ["src=", "href=", "http:", "https:", "<script"] {
            assert!(!TOKEN_PAGE.contains(outside), "{outside}");
        }
        for refused in [false, true] {
            let page = token_page(refused);
            assert_eq!(page.status(), StatusCode::UNAUTHORIZED);
            assert_eq!(page.headers()[header::CACHE_CONTROL], "no-store");
        }
    }
}
