//! Reads `uplink.copies`. An entry has the words of the command that would create the copy.

use sinew_leaves::DeclaredCopy;
use sinew_replica::serve::parse_patterns;
use sinew_topic::OBJECT_PREFIX;
use sinew_wire::stream::{CopyDirection, StreamConfig, StreamKind, StreamRules, WhenFull, check_name};

use super::units::{parse_duration, parse_size};
use super::values::{parse_count, parse_word, quoted};

const EXAMPLE: &str = "write it like `stream log --topics log.> --to-hub` or `kv config --from-hub`";

pub(crate) fn parse_copies(entries: &[String]) -> Result<Vec<DeclaredCopy>, String> {
    let mut copies: Vec<DeclaredCopy> = Vec::new();
    for entry in entries {
        let copy = parse_copy(entry).map_err(|problem| format!("{}: {problem}", quoted(entry)))?;
        if copies.iter().any(|other| other.config.name == copy.config.name) {
            return Err(format!("{} is declared twice", copy.config.name));
        }
        copies.push(copy);
    }
    Ok(copies)
}

fn unquoted(word: &str) -> &str {
    word.trim_matches(['\'', '"'])
}

fn parse_copy(entry: &str) -> Result<DeclaredCopy, String> {
    let mut words = entry.split_whitespace().map(unquoted).peekable();
    words.next_if_eq(&"sinew");
    let kind = words.next().unwrap_or_default();
    words.next_if_eq(&"create");
    let name = words.next().filter(|name| !name.starts_with("--")).ok_or(EXAMPLE)?;
    let (mut config, rules) = defaults(kind, name)?;

    let mut directions = Vec::new();
    let mut topics = Vec::new();
    let mut replicas = 0;
    while let Some(word) = words.next() {
        let (flag, attached) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(unquoted(value))));
        let mut value = || {
            let given = attached.or_else(|| words.next()).filter(|value| !value.starts_with("--"));
            given.ok_or_else(|| format!("{flag} needs a value"))
        };
        match flag {
            "--to-hub" if attached.is_none() => directions.push(CopyDirection::ToHub),
            "--from-hub" if attached.is_none() => directions.push(CopyDirection::FromHub),
            "--topics" | "--topic" if kind == "stream" => {
                topics.extend(value()?.split(',').map(|topic| unquoted(topic).to_owned()));
            }
            "--keep" => config.keep = limit(value()?, parse_duration)?,
            "--keep-bytes" => config.keep_bytes = limit(value()?, parse_size)?,
            "--keep-count" => config.keep_count = limit(value()?, parse_count)?.map(|count| count as u64),
            "--keep-last" | "--history" => config.keep_last = limit(value()?, parse_count)?.map(|count| count as u64),
            "--dedup" => config.dedup = parse_duration(value()?)?,
            "--replicas" => replicas = parse_word(value()?, &[("1", 1), ("3", 3), ("5", 5)])?,
            "--full" => {
                config.full =
                    parse_word(value()?, &[("refuse", WhenFull::Refuse), ("drop-oldest", WhenFull::DropOldest)])?;
            }
            _ => {
                let known = "--keep, --keep-bytes, --keep-count, --keep-last, --full, --dedup, --replicas, or a stream's --topics";
                return Err(format!("{} is unknown here: use {known}", quoted(word)));
            }
        }
    }

    if !topics.is_empty() {
        parse_patterns(&topics).map_err(|invalid| invalid.to_string())?;
        config.topics = topics;
    }
    match directions[..] {
        [CopyDirection::FromHub] if config.kind == StreamKind::Queue => {
            Err("a queue is only copied to the hub, or every leaf would get every job".to_owned())
        }
        [direction] => Ok(DeclaredCopy { config, rules, direction, replicas }),
        _ => Err("needs either --to-hub or --from-hub".to_owned()),
    }
}

fn defaults(kind: &str, name: &str) -> Result<(StreamConfig, Option<StreamRules>), String> {
    check_name(name).map_err(|invalid| invalid.to_string())?;
    match kind {
        "stream" => Ok((StreamConfig::new(name, [format!("{name}.>")]), None)),
        "kv" | "bucket" => Ok((StreamConfig::bucket(name), None)),
        "queue" => Ok((StreamConfig::queue(name), None)),
        "object" => {
            let alias = format!("OBJ_{name}");
            let mut config =
                StreamConfig::new(&alias, ["C", "M"].map(|part| format!("{OBJECT_PREFIX}{name}.{part}.>")));
            config.full = WhenFull::Refuse;
            let notes = r#"{"allow_direct":true,"allow_rollup_hdrs":true}"#.to_owned();
            Ok((
                config,
                Some(StreamRules { alias, notes, allow_rollup: true, allow_direct: true, ..StreamRules::default() }),
            ))
        }
        _ => Err(format!("must start with stream, kv, queue or object: {EXAMPLE}")),
    }
}

fn limit<T: Default + PartialEq>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, String> {
    match (text != "unlimited").then(|| parse(text)).transpose()? {
        Some(zero) if zero == T::default() => Err("a limit of 0 would keep nothing".to_owned()),
        limit => Ok(limit),
    }
}
