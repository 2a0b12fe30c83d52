//! Answers the commands that people know from other tools with the one that does the job here.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error};

/// The parent command, the words that are typed after it, and the advice.
const HABITS: [(&str, &[&str], &str); 9] = [
    ("", &["start", "run", "server"], "`sinew up` runs a node"),
    ("", &["stop", "down"], "`sinew drain` stops a node, and so does Ctrl-C in its terminal"),
    ("", &["status", "info"], "`sinew check` shows a node's health, and `sinew top --once` the realm"),
    ("", &["nodes", "members"], "`sinew peers` lists the other nodes"),
    ("", &["console", "ui", "dashboard"], "`sinew up` serves the console at http://127.0.0.1:4700"),
    ("stream", &["add", "new"], "`sinew stream create NAME` creates a stream"),
    ("stream", &["view", "read", "tail"], "`sinew stream export NAME` prints a stream's messages"),
    ("kv", &["add", "new"], "`sinew kv create NAME` creates a bucket"),
    ("queue", &["pop", "pull", "take"], "`sinew queue work NAME --exec COMMAND` takes jobs"),
];

/// Replaces clap's suggestion, which goes only by spelling.
pub(crate) fn advise(mut error: Error, arguments: &[OsString]) -> Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let definition = super::definition();
    let mut before = arguments.iter().skip(1).take_while(|word| *word != typed.as_str());
    let parent = before.find_map(|word| definition.find_subcommand(word)).map_or("", clap::Command::get_name);

    if let Some((.., advice)) = HABITS.iter().find(|(of, words, _)| *of == parent && words.contains(&typed.as_str())) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(*advice)]));
    }
    error
}
