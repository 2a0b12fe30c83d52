//! NATS and MQTT clients have other names for some topics and streams. Permissions are checked against Sinew's.

use sinew_topic::{Pattern, is_system_token};
use sinew_wire::stream::DEAD_LETTERS;

/// `$kv.config.>` for `$KV.config.>`. `None` for a pattern that has no other spelling.
pub(crate) fn keys(pattern: &str) -> Option<Pattern> {
    Pattern::parse(&format!("$kv.{}", pattern.strip_prefix("$KV.")?)).ok()
}

/// What the codecs of NATS and MQTT make of a pattern that starts with a `$` of the application's own.
pub(crate) fn escaped(pattern: &str) -> Vec<Pattern> {
    let Some(rest) = pattern.strip_prefix('$') else { return Vec::new() };
    let dollars: &[&str] = match pattern.split('.').next().unwrap_or_default() {
        "$JS" | "$KV" | "$O" => &[],
        first if is_system_token(first) => &[],
        "$SYS" => &["/24"],
        _ => &["~24~", "/24"],
    };
    dollars.iter().filter_map(|dollar| Pattern::parse(&format!("{dollar}{rest}")).ok()).collect()
}

/// `config` for `KV_config`.
pub(crate) fn bucket(pattern: &str) -> Option<Pattern> {
    Pattern::parse(pattern.strip_prefix("KV_")?).ok()
}

/// The names that NATS clients may have for a stream. A request does not say whether it is for a bucket.
pub(crate) fn aliases(stream: &str) -> Vec<String> {
    // Dead letters have the content of any stream's messages.
    if stream == "*" || stream == DEAD_LETTERS {
        return vec!["*".to_owned()];
    }

    let mut aliases = vec![stream.to_owned(), format!("KV_{stream}")];
    aliases.extend(stream.strip_prefix("JS_").map(str::to_owned));
    aliases
}

/// Fills in `S` and `C`. Names that do not fit a pattern count as any name.
pub(crate) fn jetstream_subject(subject: &str, stream: &str, consumer: &str) -> Pattern {
    let parse = |stream: &str, consumer: &str| {
        let tokens = subject.split('.').map(|token| match token {
            "S" => stream,
            "C" => consumer,
            literal => literal,
        });
        Pattern::parse(&format!("$JS.{}", tokens.collect::<Vec<_>>().join(".")))
    };
    parse(stream, consumer).or_else(|_| parse("*", "*")).expect("the subjects are constants")
}
