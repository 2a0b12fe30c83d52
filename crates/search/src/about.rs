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

/// Chooses the metadata that represents a service: that of the first instance with a description, or else the first.
pub fn first_described<M: AsRef<[(String, String)]>>(instances: impl IntoIterator<Item = M>) -> Option<M> {
    instances.into_iter().min_by_key(|metadata| about(metadata.as_ref()).is_empty())
}
