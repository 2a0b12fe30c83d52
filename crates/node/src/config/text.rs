//! Reads a configuration file in any common encoding, and explains copy-and-paste errors.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use super::ConfigError;
use super::values::quoted;

/// Far more than any configuration has, so that a wrong path doesn't read a disk image, or `/dev/zero`, into memory.
const MAX_FILE: u64 = 1 << 20;

/// Quotes that word processors and chats write in the place of `"` and `'`.
const TYPOGRAPHIC_QUOTES: &str = "“”„‟″«»‘’‚‛′";

/// Reads UTF-8, with or without a byte-order mark, or UTF-16. Line endings are normalized to `\n`.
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
    let text =
        decode(&bytes).map_err(|(line, message)| ConfigError::Syntax { path: path.to_owned(), line, message })?;
    // Classic Mac OS ends lines with a bare carriage return.
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// The text, or the line that can't be read and why.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, (usize, String)> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // UTF-16 without a byte-order mark: an ASCII character has one zero byte, which UTF-8 text never contains.
        [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, (usize, String)> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let (good, bad) = bytes.split_at(error.valid_up_to());
        let line = 1 + good.iter().filter(|byte| matches!(byte, b'\n')).count();
        (line, format!("has a byte that is not UTF-8 ({:#04x}): save the file as UTF-8", bad[0]))
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, (usize, String)> {
    let (pairs, rest) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or_else(|| (1, "is damaged UTF-16: save the file as UTF-8".to_owned()))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mark: &[u8], text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        mark.iter().copied().chain(text.encode_utf16().flat_map(unit)).collect()
    }

    #[test]
    fn all_encodings_give_the_same_text() {
        let text = "realm = \"a\" # Nië 👍\n";
        let marked = [b"\xef\xbb\xbf", text.as_bytes()].concat();
        for saved in [
            text.as_bytes().to_vec(),
            marked,
            with(&[0xff, 0xfe], text, u16::to_le_bytes),
            with(&[0xfe, 0xff], text, u16::to_be_bytes),
            with(&[], text, u16::to_le_bytes),
            with(&[], text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(text));
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn undecodable_input_is_reported_with_its_line() {
        let (line, problem) = decode(b"a = 1\n# Ni\xeb\n").expect_err("is a code page of Windows");
        assert_eq!((line, problem.as_str()), (2, "has a byte that is not UTF-8 (0xeb): save the file as UTF-8"));
        assert!(decode(&[0xff, 0xfe, b'a', 0, b'b']).is_err(), "half a letter");
        assert!(decode(&[0xff, 0xfe, 0, 0xd8]).is_err(), "half a pair");
    }
}
