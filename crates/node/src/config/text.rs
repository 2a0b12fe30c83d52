//! Reads a configuration file in any common encoding, and explains copy-and-paste errors.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use encoding_rs::UTF_8;

use super::ConfigError;
use super::values::quoted;

/// Far more than any configuration has, so that a wrong path doesn't read a disk image, or `/dev/zero`, into memory.
const MAX_FILE: u64 = 1 << 20;

/// Quotes that word processors and chats write in the place of `"` and `'`.
const TYPOGRAPHIC_QUOTES: &str = "“”„‟″«»‘’‚‛′";

/// Reads UTF-8, or UTF-16 with a byte-order mark. Line endings are normalized to `\n`.
pub(super) fn read(path: &Path) -> Result<String, ConfigError> {
    let failed = |source| ConfigError::Read { path: path.to_owned(), source };
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes)).map_err(failed)?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(failed(io::Error::new(
            io::ErrorKind::InvalidData,
            "has more than 1MiB: too large for a configuration file",
        )));
    }
    let (text, _, is_malformed) = UTF_8.decode(&bytes);
    // UTF-16 without a byte-order mark decodes as UTF-8 with zeros.
    if let Some(at) = text.find(|c| c == '\0' || (is_malformed && c == char::REPLACEMENT_CHARACTER)) {
        let line = 1 + text[..at].matches('\n').count();
        let message = "this is not UTF-8: save the file as UTF-8".to_owned();
        return Err(ConfigError::Syntax { path: path.to_owned(), line, message });
    }
    // Classic Mac OS ends lines with a bare carriage return.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Replaces the parser's message with the likely cause, if one is recognized.
pub(super) fn explain(text: &str, at: Range<usize>, message: &str) -> String {
    let found = text.get(at.clone()).unwrap_or_default();
    if message == "duplicate key" {
        return format!("{} is there twice", quoted(found));
    }
    let start = text.get(..at.start).and_then(|before| before.rfind('\n')).map_or(0, |newline| newline + 1);
    let line = text.get(start..).and_then(|rest| rest.lines().next()).unwrap_or_default();
    // A comment can't have caused the error.
    let line = line.split('#').next().unwrap_or_default();
    if line.trim_start().starts_with("```") {
        return "``` belongs to the page that this was copied from: delete the line".to_owned();
    }
    if let Some(quote) = line.chars().find(|c| TYPOGRAPHIC_QUOTES.contains(*c)) {
        return format!("{quote} is a typographic quote: write \" in its place");
    }
    if let Some(blank) = line.chars().find(|c| is_odd_blank(*c)) {
        let code = u32::from(blank);
        return format!("has an invisible character (U+{code:04X}), probably pasted: replace it with a space");
    }
    message.to_owned()
}

/// Whether `c` is a space or invisible character that TOML does not accept as whitespace.
fn is_odd_blank(c: char) -> bool {
    !c.is_ascii() && (c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}'))
}

/// Files of variables keep the quotes around a value, and write a line break as `\n`.
pub(crate) fn unquote(value: &str) -> String {
    value.trim().trim_matches(['"', '\'']).replace("\\n", "\n").replace("\\\"", "\"")
}
