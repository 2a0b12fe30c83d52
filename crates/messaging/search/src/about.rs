//! The description in a service's metadata.

/// The metadata key of a service's description.
pub const ABOUT: &str = "about";

/// Maximum bytes of a description. Plain metadata may be longer, and the rest is then ignored.
pub const MAX_ABOUT: usize = 256;

/// The description in `metadata`, cut to [`MAX_ABOUT`] bytes. Empty if there is none.
pub fn about(metadata: &[(String, String)]) -> &str {
    let Some((_, text)) = metadata.iter().rfind(|(key, _)| key == ABOUT) else { return "" };
    (0..=text.len().min(MAX_ABOUT)).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
