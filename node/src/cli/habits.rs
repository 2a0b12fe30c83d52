//! Answers the commands that people know from other tools with the one that does the job here, and adds other
//! advice to the errors of the parser.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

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

/// Names the variable that an invalid value has come from. clap names only the flag, which the user has not typed.
pub(crate) fn name_variable(mut error: Error, arguments: &[OsString]) -> Error {
    if matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation)
        && let Some(ContextValue::String(usage)) = error.get(ContextKind::InvalidArg)
        && let Some(variable) = usage.split([' ', '=', '[']).next().and_then(|flag| variable_in_use(flag, arguments))
    {
        let advice = StyledStr::from(format!("the value comes from the variable {variable}"));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice]));
    }
    error
}

/// The variable of a flag such as `--priority`, if the variable is set and the arguments do not override it.
fn variable_in_use(flag: &str, arguments: &[OsString]) -> Option<String> {
    let words = || arguments.iter().skip(1).filter_map(|word| word.to_str()).take_while(|word| *word != "--");
    let definition = super::definition();
    let command = words().fold(&definition, |command, word| command.find_subcommand(word).unwrap_or(command));

    let long = flag.strip_prefix("--")?;
    let found = command.get_arguments().chain(definition.get_arguments()).find(|arg| arg.get_long() == Some(long))?;
    let short = found.get_short().map(|short| format!("-{short}"));
    let is_typed = words().any(|word| {
        word.split('=').next() == Some(flag) || short.as_ref().is_some_and(|short| word.starts_with(short))
    });

    let variable = found.get_env().filter(|variable| !is_typed && std::env::var_os(variable).is_some())?;
    Some(variable.to_string_lossy().into_owned())
}
