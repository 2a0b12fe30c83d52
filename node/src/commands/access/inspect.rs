//! `sinew acl show`, `check` and `log`.

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::Verb;
use sinew_topic::{Pattern, validate_topic};

use crate::exit::{Code, usage};
use crate::operator::clock;
use crate::operator::session::Session;
use crate::output::Output;

pub(super) fn show(session: &Session, output: Output) -> Result<Code> {
    let list = session.access().draft()?;
    let text = list.to_string();
    let result = json!({ "realm": list.realm(), "version": list.version(), "list": text });
    output.result(&result, text.strip_suffix('\n').unwrap_or(&text))?;
    Ok(Code::Ok)
}

pub(super) fn check(name: &str, verb: Verb, subject: &str, session: &Session, output: Output) -> Result<Code> {
    if verb != Verb::Subscribe && validate_topic(subject).is_err() {
        return Err(usage(format!("to check {verb}, give one name without wildcards")));
    }
    let (allowed, reason) = session.access().draft()?.explain(name, verb, &Pattern::parse(subject)?);
    let (answer, code) = if allowed { ("yes", Code::Ok) } else { ("no", Code::Denied) };
    output.result(&json!({ "allowed": allowed, "reason": reason }), format_args!("{answer}: {reason}"))?;
    if !allowed && session.access().is_open(clock::now()) {
        output.say("the list is open, so this is not enforced until: sinew realm close");
    }
    Ok(code)
}

pub(super) async fn log(mut session: Session, output: Output) -> Result<Code> {
    let log = session.client().log().await?;
    let lines: Vec<_> = log.lines().collect();
    for entry in lines.chunk_by(|_, next| !next.starts_with("version ")) {
        output.result(&parse_entry(entry).unwrap_or_else(|| json!({ "lines": entry })), entry.join("\n"))?;
    }
    Ok(Code::Ok)
}

/// An entry is `version N at DATE by AUTHOR: ACTION`, followed by the changed lines.
fn parse_entry(entry: &[&str]) -> Option<Value> {
    let (title, lines) = entry.split_first()?;
    let (version, rest) = title.strip_prefix("version ")?.split_once(" at ")?;
    let (at, rest) = rest.split_once(" by ")?;
    let (author, action) = rest.split_once(": ")?;
    Some(
        json!({ "version": version.parse::<u64>().ok()?, "at": at, "author": author, "action": action, "lines": lines }),
    )
}
