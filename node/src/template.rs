//! Texts with `{{placeholders}}`: the syntax, and the generated values of `--template`.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use bytes::Bytes;
use rand::distr::{Alphanumeric, SampleString};

use crate::exit::{Code, failure};
use crate::trace;

/// Most random characters in one text: a node's default limit for a message.
const MAX_RANDOM: u64 = 1 << 20;

/// Literal text or a placeholder.
#[derive(Debug, Clone)]
pub(crate) enum Part<F> {
    Text(String),
    Field(F),
}

/// Splits a text at its placeholders. `field` parses their names, and `known` lists the valid ones for the error.
pub(crate) fn split<F>(mut text: &str, field: impl Fn(&str) -> Option<F>, known: &str) -> Result<Vec<Part<F>>, String> {
    let mut parts = Vec::new();
    while let Some(start) = text.find("{{") {
        // In a run of braces, the last two open the placeholder.
        let inner = text[start..].trim_start_matches('{');
        parts.push(Part::Text(text[..text.len() - inner.len() - 2].to_owned()));
        let (name, rest) = inner.split_once("}}").ok_or("a {{ is not closed: write {{open}} for a literal one")?;
        parts.push(match name.trim() {
            "open" => Part::Text("{{".to_owned()),
            name => {
                Part::Field(field(name).ok_or_else(|| format!("invalid placeholder {{{{{name:.40}}}}}: use {known}"))?)
            }
        });
        text = rest;
    }
    parts.push(Part::Text(text.to_owned()));
    Ok(parts)
}

/// Removes the spaces within placeholders, which a topic may not have.
pub(crate) fn compact(mut text: &str) -> String {
    let mut compact = String::new();
    while let Some((before, rest)) = text.split_once("{{")
        && let Some((name, rest)) = rest.split_once("}}")
    {
        compact.extend([before, "{{", &name.replace(char::is_whitespace, ""), "}}"]);
        text = rest;
    }
    compact + text
}

/// The current time in RFC 3339, UTC, with milliseconds.
pub(crate) fn timestamp() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

/// A placeholder of `--template`.
#[derive(Debug)]
pub(crate) enum Generator {
    Number,
    Time,
    UnixMs,
    Uuid,
    Int(RangeInclusive<i64>),
    Random(u32),
}

impl Generator {
    fn parse(name: &str) -> Option<Self> {
        Some(match name.split(':').map(str::trim).collect::<Vec<_>>()[..] {
            ["n"] => Self::Number,
            ["time"] => Self::Time,
            ["unix_ms"] => Self::UnixMs,
            ["uuid"] => Self::Uuid,
            ["int", min, max] => {
                Self::Int(Some(min.parse().ok()?..=max.parse().ok()?).filter(|range| !range.is_empty())?)
            }
            ["random", length] => Self::Random(length.parse().ok()?),
            _ => return None,
        })
    }

    fn value(&self, index: u64) -> String {
        match self {
            Self::Number => (index + 1).to_string(),
            Self::Time => timestamp(),
            Self::UnixMs => SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().to_string(),
            Self::Uuid => {
                // Version 4 of RFC 9562: random except for the version and variant bits.
                let (a, b, c, d, e): (u32, u16, u16, u16, u64) = rand::random();
                format!("{a:08x}-{b:04x}-4{:03x}-{:04x}-{:012x}", c >> 4, (d >> 2) | 0x8000, e >> 16)
            }
            Self::Int(range) => rand::random_range(range.clone()).to_string(),
            Self::Random(length) => Alphanumeric.sample_string(&mut rand::rng(), *length as usize),
        }
    }
}

/// A topic, payload or header value that may differ from message to message.
#[derive(Debug)]
pub(crate) enum Template {
    Literal(Bytes),
    Parts(Vec<Part<Generator>>),
}

impl Template {
    /// Parses `source` if `expand` is set, and otherwise takes it literally.
    pub(crate) fn new(source: impl Into<Bytes>, expand: bool) -> anyhow::Result<Self> {
        let source = source.into();
        if !expand {
            return Ok(Self::Literal(source));
        }
        let usage = |problem: String| failure(Code::Usage, format!("--template: {problem}"));
        let (text, _, false) = encoding_rs::UTF_8.decode(&source) else {
            return Err(usage("the payload is not UTF-8 text".to_owned()));
        };
        let known = "n, time, unix_ms, uuid, int:MIN:MAX (with MIN at most MAX) or random:LENGTH";
        let parts = split(&text, Generator::parse, known).map_err(usage)?;
        let random =
            |part: &Part<_>| if let Part::Field(Generator::Random(length)) = part { u64::from(*length) } else { 0 };
        if parts.iter().map(random).sum::<u64>() > MAX_RANDOM {
            return Err(usage(format!("more than {MAX_RANDOM} random characters")));
        }
        Ok(Self::Parts(parts))
    }

    /// Makes a template of each header's value.
    pub(crate) fn headers(headers: &[(String, String)], expand: bool) -> anyhow::Result<Vec<(String, Self)>> {
        let given = headers.iter().map(|(key, value)| Ok((key.clone(), Self::new(value.clone(), expand)?)));
        let inherited =
            trace::inherited(headers).into_iter().map(|(key, value)| Ok((key, Self::Literal(value.into()))));
        given.chain(inherited).collect()
    }

    /// The bytes for the message with this index, counted from 0.
    pub(crate) fn render(&self, index: u64) -> Bytes {
        let parts = match self {
            Self::Literal(bytes) => return bytes.clone(),
            Self::Parts(parts) => parts,
        };
        let mut out = String::new();
        for part in parts {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Field(generator) => out.push_str(&generator.value(index)),
            }
        }
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &'static str) -> Option<Bytes> {
        Template::new(text, true).ok().map(|template| template.render(6))
    }

    #[test]
    fn placeholders_are_expanded_among_other_braces() {
        for (text, expected) in [
            (r#"{"a":{"n":{{n}}}}"#, r#"{"a":{"n":7}}"#),
            ("ü{{{ n }}}", "ü{7}"),
            ("{{open}}n}} {{int:-3:-3}}", "{{n}} -3"),
        ] {
            assert_eq!(render(text).expect(text), expected);
        }
        for (text, length) in [("{{uuid}}", 36), ("{{random:9}}", 9), ("{{time}}", 24), ("{{unix_ms}}", 13)] {
            assert_eq!(render(text).expect(text).len(), length);
        }
    }

    #[test]
    fn invalid_templates_are_refused() {
        for text in ["{{", "{{n}", "{{}}", "{{Count}}", "{{int:2:1}}", "{{random:1048576}}{{random:1}}"] {
            assert_eq!(render(text), None, "{text}");
        }
    }
}
