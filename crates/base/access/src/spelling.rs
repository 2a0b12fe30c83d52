//! NATS clients have other names for a bucket and its keys. Permissions are checked against Sinew's.

use sinew_topic::Pattern;
use sinew_wire::stream::DEAD_LETTERS;

/// `$kv.config.>` for `$KV.config.>`. `None` for a pattern that has no other spelling.
pub(crate) fn keys(pattern: &str) -> Option<Pattern> {
    Pattern::parse(&format!("$kv.{}", pattern.strip_prefix("$KV.")?)).ok()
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
