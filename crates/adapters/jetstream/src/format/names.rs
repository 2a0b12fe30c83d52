//! The names of streams and subjects on both sides.

use sinew_topic::Pattern;
use sinew_wire::stream::{StreamDetails, StreamKind};

/// JetStream keeps the bucket `x` in the stream `KV_x`.
pub(crate) const BUCKET_PREFIX: &str = "KV_";

/// The name under which NATS clients know a stream without rules.
pub(crate) fn default_alias(name: &str, kind: StreamKind) -> String {
    if kind == StreamKind::Bucket { format!("{BUCKET_PREFIX}{name}") } else { name.to_owned() }
}

/// The name under which NATS clients know a stream.
pub fn alias(stream: &StreamDetails) -> String {
    stream
        .rules
        .as_ref()
        .map_or_else(|| default_alias(&stream.config.name, stream.config.kind), |rules| rules.alias.clone())
}

/// The names that the stream with this alias may have, the usual one first. The last one is for a stream or a bucket
/// whose usual name the other kind has taken.
pub fn candidates(alias: &str) -> [String; 2] {
    match alias.strip_prefix(BUCKET_PREFIX).filter(|bucket| !bucket.is_empty()) {
        Some(bucket) => [bucket.to_owned(), alias.to_owned()],
        None => [alias.to_owned(), format!("JS_{alias}")],
    }
}

/// The topic of a subject without wildcards.
pub fn topic(subject: &str) -> String {
    sinew_nats::escape_subject(subject, false)
}

/// The pattern of a subject.
pub(crate) fn pattern(subject: &str) -> Result<Pattern, sinew_topic::NameError> {
    Pattern::parse(&sinew_nats::escape_subject(subject, true))
}

/// The subject of a topic or a pattern.
pub(crate) fn subject(name: &str) -> String {
    sinew_nats::as_jetstream_key(sinew_nats::subject_of(name)).into_owned()
}
