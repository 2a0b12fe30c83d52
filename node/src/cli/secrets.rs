//! Catches a secret that was given in place of a path, before an error message quotes it into a CI log.

use std::env;
use std::ffi::{OsStr, OsString};

/// The flags and variables that are easily given a secret, and what they expect.
const EXPECTED: [(&str, &str); 6] = [
    ("realm-key", PATH),
    ("identity", PATH),
    ("invite", PATH),
    ("join-file", PATH),
    ("code-file", PATH),
    ("nkey", "the public key, which starts with U"),
];
const PATH: &str = "the path of a file";

/// How a realm key, a recovery code, an invite, a private key and a NATS seed start.
const PREFIXES: [&str; 5] = ["sinew-key1", "sinew-recovery1", "sinew1", "CAESQ", "SUA"];

/// Each of these secrets has at least this length.
const MIN_BYTES: usize = 56;

pub(crate) fn contains_secret(text: &str) -> bool {
    let mut words = text.split_whitespace().filter(|word| word.len() >= MIN_BYTES && !word.contains('.'));
    words.any(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)))
}

/// Exits with a usage error if one of these flags or variables holds a secret.
pub(crate) fn refuse_misplaced(arguments: &[OsString]) {
    // Unlike `grant`, a node takes its invite as text too.
    let configures_node = arguments.iter().any(|word| word == "up" || word == "config");
    let takes_invite = configures_node && !arguments.iter().any(|word| word == "grant");

    for (name, expected) in EXPECTED {
        let (flag, variable) = (format!("--{name}"), format!("SINEW_{}", name.replace('-', "_").to_uppercase()));
        let separate = arguments.windows(2).filter(|pair| pair[0] == *flag).filter_map(|pair| pair[1].to_str());
        let joined = arguments.iter().filter_map(|argument| argument.to_str()?.strip_prefix(&flag)?.strip_prefix('='));
        let source = if !(takes_invite && name == "invite") && separate.chain(joined).any(contains_secret) {
            &flag
        } else if env::var_os(&variable).as_deref().and_then(OsStr::to_str).is_some_and(contains_secret) {
            &variable
        } else {
            continue;
        };
        let is_for_node = takes_invite && matches!(name, "invite" | "join-file");
        let advice = if is_for_node { "; a node takes the secret in SINEW_NODE_INVITE" } else { "" };
        let text = format!("{source} takes {expected}, not the secret itself{advice}\n");
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, text).exit();
    }
}
