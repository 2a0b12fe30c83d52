//! NATS clients have other names for a bucket and its keys. Permissions are checked against Sinew's.

use sinew_topic::Pattern;

/// `$kv.config.>` for `$KV.config.>`. `None` for a pattern that has no other spelling.
pub(crate) fn keys(pattern: &str) -> Option<Pattern> {
    Pattern::parse(&format!("$kv.{}", pattern.strip_prefix("$KV.")?)).ok()
}

/// `config` for `KV_config`.
pub(crate) fn bucket(pattern: &str) -> Option<Pattern> {
    Pattern::parse(pattern.strip_prefix("KV_")?).ok()
}
