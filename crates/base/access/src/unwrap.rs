//! Undoes what mail programs, chats and editors do to a join file: indenting, quoting and wrapping its lines.
//!
//! These are only guesses. The caller verifies the signature of each, so a wrong guess admits nothing.

use crate::head::FORMAT;

/// The first words of the lines of `access.sig` after its first.
const HEAD_WORDS: [&str; 5] = ["realm", "signer", "list", "by", "signature"];

/// The lengths of a hash and of a key. Such a word is whole, even if it ends at the margin.
const HASH_DIGITS: usize = 64;
const KEY_DIGITS: usize = 52;

/// How a program treats a word that does not fit into the line.
#[derive(Debug, Clone, Copy)]
enum Wrapping {
    /// It cuts each line at the same column.
    AtColumn,
    /// It moves the word to the next line, unless the word is longer than a line. Such a word first fills the line.
    FillsLine,
    /// It moves the word to the next line in any case, and cuts it there if need be.
    MovesFirst,
}

/// The texts that `text` may have been, the likeliest first.
pub(crate) fn guesses(text: &str) -> impl Iterator<Item = String> {
    let plain = without_marks(text);
    let unwrapped = [Wrapping::FillsLine, Wrapping::AtColumn, Wrapping::MovesFirst].map(|how| join_words(&plain, how));
    let rebuilt = unwrapped.into_iter().flat_map(|text| [true, false].map(|keeps_blanks| rebuild(&text, keeps_blanks)));
    std::iter::once(plain).chain(rebuilt.flatten())
}

/// Removes invisible characters, code fences, and the indentation or the marks of a quoted mail.
fn without_marks(text: &str) -> String {
    let mut text = text.replace("\r\n", "\n").replace('\r', "\n").replace('\u{a0}', " ");
    text.retain(|c| !matches!(c, '\0' | '\u{200b}' | '\u{feff}' | '\u{fffd}'));

    // A greeting is dropped only in front of a list. In front of a bare invite, it may say that the invite is for clients.
    let invite_at = text.find("sinew1").filter(|_| text.contains("signature")).unwrap_or(0);
    let start = text[..invite_at].rfind('\n').map_or(0, |at| at + 1);
    let lines = text[start..].lines().filter(|line| !unmarked(line).starts_with("```"));

    // The first line may have lost its indentation.
    let second = lines.clone().filter(|line| !unmarked(line).is_empty()).nth(1).unwrap_or_default();
    let marks = &second[..second.len() - unmarked(second).len()];
    let mut lines = lines.map(|line| line.strip_prefix(marks).unwrap_or_else(|| unmarked(line)));

    let first = unmarked(lines.next().unwrap_or_default());
    std::iter::once(first).chain(lines).flat_map(|line| [line, "\n"]).collect()
}

fn unmarked(line: &str) -> &str {
    line.trim_start_matches([' ', '\t', '>'])
}

/// Joins the parts of the words that were cut. The other line breaks stay.
fn join_words(text: &str, how: Wrapping) -> String {
    // The invite is the longest word, so its first line shows the width.
    let width = text.lines().next().unwrap_or_default().chars().count();
    let mut joined = String::with_capacity(text.len());

    for (line, next) in text.lines().zip(text.lines().skip(1).chain([""])) {
        let last = line.rsplit(' ').next().unwrap_or_default();
        let is_hash = last.len() == HASH_DIGITS && last.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_key = last.len() == KEY_DIGITS && last.starts_with("12D3KooW");
        let before = if is_hash || is_key { 0 } else { last.chars().count() };
        let after = next.split(' ').next().unwrap_or_default().chars().count();
        let is_cut = match how {
            Wrapping::AtColumn => !next.is_empty(),
            Wrapping::FillsLine => before > 0 && after > 0 && before + after > width,
            Wrapping::MovesFirst => before == width && after > 0,
        };

        joined.push_str(line);
        if !is_cut || line.chars().count() != width || starts_line(line, next) {
            joined.push('\n');
        }
    }
    joined
}

/// Whether `next` starts a line of the original, although the line before it has the full width.
fn starts_line(before: &str, next: &str) -> bool {
    let is_of_head = next.split(' ').next().is_some_and(|word| HEAD_WORDS.contains(&word));
    let may_end = before.ends_with(['}', '\'', '"']) || before.starts_with('#');
    let ends_entry = may_end && (starts_entry(next) || next.starts_with('#'));
    is_of_head || ends_entry || next.starts_with(FORMAT) || next.starts_with("version =")
}

/// Whether the text starts with `KEY =`.
fn starts_entry(text: &str) -> bool {
    let (key, rest) = text.split_once(char::is_whitespace).unwrap_or_default();
    key.starts_with(|c: char| c.is_ascii_lowercase()) && rest.trim_start().starts_with('=')
}

/// Puts the line breaks where the formats have them.
fn rebuild(text: &str, keeps_blanks: bool) -> Option<String> {
    let mut rest = &text[text.find("sinew1")?..];
    let mut next_word = || {
        let (word, after) = rest.trim_start().split_once(char::is_whitespace)?;
        rest = after;
        Some((word, after))
    };

    let mut out = String::new();
    let mut word = next_word()?.0;
    while word != "sinew" {
        out.push_str(word);
        word = next_word()?.0;
    }
    out.push_str("\nsinew");

    // The name of the realm and the note are free text, so a line has a least number of words.
    for (first, least) in HEAD_WORDS.into_iter().zip([3, 2, 3, 4, 2]) {
        for count in 0.. {
            let word = next_word()?.0;
            let is_first = count >= least && word == first;
            out.push(if is_first { '\n' } else { ' ' });
            out.push_str(word);
            if is_first {
                break;
            }
        }
    }

    let (signature, list) = next_word()?;
    let lines = out.lines().nth(4)?.split(' ').nth(2)?.parse().ok()?;
    Some(format!("{out} {signature}\n{}", rebuild_list(list.trim_start(), lines, keeps_blanks)))
}

/// Gives each entry and comment one line. Drops what follows the last of its `lines`, unless that is a further entry.
fn rebuild_list(mut rest: &str, lines: usize, keeps_blanks: bool) -> String {
    let mut out = String::new();
    let mut written = 0;
    let mut line = OpenLine::default();

    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
        let (gap, next) = after.split_at(after.len() - after.trim_start().len());
        let breaks = gap.matches('\n').count();
        out.push_str(word);
        word.chars().for_each(|c| line.read(c));
        rest = next;

        let is_whole = line.depth == 0 && line.quote.is_none() && !word.ends_with('=') && !next.starts_with('=');
        let has_break = breaks > 0 || next.is_empty();
        let has_successor = match line.is_comment {
            true => has_break && (next.starts_with('#') || starts_entry(next) || breaks > 1 || next.is_empty()),
            false => has_break || starts_entry(next),
        };
        if !is_whole || !has_successor {
            out.push_str(if breaks > 0 { " " } else { gap });
            continue;
        }

        let ends = if keeps_blanks { breaks.clamp(1, lines.saturating_sub(written).max(1)) } else { 1 };
        out.push_str(&"\n".repeat(ends));
        written += ends;
        line = OpenLine::default();
        if written >= lines && !starts_entry(next) {
            break;
        }
    }
    out
}

/// Where the reader is in a line of TOML.
#[derive(Debug, Default)]
struct OpenLine {
    depth: usize,
    quote: Option<char>,
    is_escaped: bool,
    is_comment: bool,
}

impl OpenLine {
    fn read(&mut self, c: char) {
        let is_escaped = std::mem::take(&mut self.is_escaped);
        match (self.quote, c) {
            _ if self.is_comment || is_escaped => {}
            (Some('"'), '\\') => self.is_escaped = true,
            (Some(quote), _) if c == quote => self.quote = None,
            (None, '\'' | '"') => self.quote = Some(c),
            (None, '{' | '[') => self.depth += 1,
            (None, '}' | ']') => self.depth = self.depth.saturating_sub(1),
            (None, '#') => self.is_comment = true,
            _ => {}
        }
    }
}
