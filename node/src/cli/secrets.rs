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
    text.split_whitespace().any(is_secret)
}

fn is_secret(word: &str) -> bool {
    word.len() >= MIN_BYTES && !word.contains('.') && PREFIXES.iter().any(|prefix| word.starts_with(prefix))
}

/// The text of an error without the secrets that it quotes from the arguments. `None` if it quotes none.
pub(crate) fn hidden(text: &str, arguments: &[OsString]) -> Option<String> {
    let mut safe = text.to_owned();
    for argument in arguments.iter().filter_map(|argument| argument.to_str()) {
        // The whole of it, since a wrapped invite has several words.
        let value =
            argument.split_once('=').filter(|(name, _)| !contains_secret(name)).map_or(argument, |(_, value)| value);
        if contains_secret(value) {
            let words = value.split_whitespace().filter(|word| is_secret(word));
            safe = words.fold(safe.replace(value.trim(), "***"), |safe, word| safe.replace(word, "***"));
        }
    }
    (safe != text).then_some(safe)
}

/// Exits with a usage error of the parser, which quotes the arguments that it does not expect.
pub(crate) fn exit_hiding(error: &clap::Error, arguments: &[OsString]) -> ! {
    let Some(text) = hidden(&error.render().to_string(), arguments) else { error.exit() };

    let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
    let advice = "That argument is a secret. A node joins with: sinew up --invite FILE, or sinew realm join INVITE";
    clap::Error::raw(error.kind(), format!("{text}\n\n{advice}\n")).exit()
}

/// Exits with a usage error if one of these flags or variables holds a secret.
pub(crate) fn refuse_misplaced(arguments: &[OsString]) {
    // Unlike `grant`, a node takes its invite as text too.
    let configures_node = arguments.iter().any(|word| word == "up" || word == "config" || word == "doctor");
    let is_grant = arguments.iter().any(|word| word == "grant");
    let takes_invite = configures_node && !is_grant;

    for (name, expected) in EXPECTED {
        let (flag, variable) = (format!("--{name}"), format!("SINEW_{}", name.replace('-', "_").to_uppercase()));
        let separate = arguments.windows(2).filter(|pair| pair[0] == *flag).filter_map(|pair| pair[1].to_str());
        let joined = arguments.iter().filter_map(|argument| argument.to_str()?.strip_prefix(&flag)?.strip_prefix('='));
        let source = if !(takes_invite && name == "invite") && separate.chain(joined).any(contains_secret) {
            &flag
        } else if (is_grant || name != "invite")
            && env::var_os(&variable).as_deref().and_then(OsStr::to_str).is_some_and(contains_secret)
        {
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
