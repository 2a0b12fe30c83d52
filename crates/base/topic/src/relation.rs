//! Relations between two patterns.
//!
//! Both ignore the length limits of topics. At those limits `covers` can be wrongly false and `overlaps` wrongly true,
//! which refuses too much but never allows too much.

use crate::name::is_reserved;
use crate::pattern::Pattern;

/// Whether `outer` matches every topic that `inner` matches.
pub fn covers(outer: &Pattern, inner: &Pattern) -> bool {
    let mut inner_tokens = inner.tokens();
    for token in outer.tokens() {
        match (token, inner_tokens.next()) {
            (">", Some(_)) => return same_namespace(outer, inner),
            (token, Some(other)) if token == other || (token == "*" && other != ">") => {}
            _ => return false,
        }
    }
    inner_tokens.next().is_none() && same_namespace(outer, inner)
}

/// Whether some topic matches both patterns.
pub fn overlaps(a: &Pattern, b: &Pattern) -> bool {
    let (mut left, mut right) = (a.tokens(), b.tokens());
    loop {
        match (left.next(), right.next()) {
            (None, None) | (Some(">"), Some(_)) | (Some(_), Some(">")) => return same_namespace(a, b),
            (Some(x), Some(y)) if x == y || x == "*" || y == "*" => {}
            _ => return false,
        }
    }
}

/// A leading wildcard does not match reserved (`$`) topics.
fn same_namespace(a: &Pattern, b: &Pattern) -> bool {
    is_reserved(a.as_str()) == is_reserved(b.as_str())
}
