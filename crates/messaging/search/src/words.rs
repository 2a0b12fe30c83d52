//! Splits a text into normalized words.

use crate::accents::{is_accent, remove_accents};

/// English words that say nothing about a service, and the remains of contractions. Sorted.
const STOP_WORDS: &[&str] = &[
    "a", "about", "all", "also", "am", "an", "and", "any", "are", "as", "at", "be", "been", "but", "by", "can",
    "could", "d", "did", "do", "does", "for", "from", "get", "give", "had", "has", "have", "he", "help", "her", "his",
    "how", "i", "if", "in", "into", "is", "it", "its", "like", "ll", "m", "me", "my", "need", "of", "on", "or", "our",
    "please", "re", "s", "she", "should", "so", "some", "t", "that", "the", "their", "them", "there", "these", "they",
    "this", "those", "to", "us", "ve", "want", "was", "we", "were", "what", "when", "where", "which", "who", "why",
    "will", "with", "would", "you", "your",
];

/// A suffix is removed only if this many bytes remain.
const MIN_STEM: usize = 3;

/// Visits the lower-case stem of every word that is not a stop word. `word` is a reusable buffer.
pub(crate) fn for_each_word(text: &str, word: &mut String, visit: &mut dyn FnMut(&str)) {
    let mut chars = text.chars().peekable();
    word.clear();
    while let Some(c) = chars.next() {
        if word.is_empty() && !c.is_alphanumeric() {
            continue;
        }
        word.extend(c.to_lowercase());
        if chars.peek().is_none_or(|next| !is_accent(*next) && (is_boundary(c, *next) || starts_number(word, *next))) {
            if STOP_WORDS.binary_search(&word.as_str()).is_err() {
                remove_accents(word);
                stem(word);
                visit(word);
            }
            word.clear();
        }
    }
}

/// Whether a word ends between two characters. `printLabel` is two words.
fn is_boundary(last: char, next: char) -> bool {
    !next.is_alphanumeric() || (last.is_lowercase() && next.is_uppercase()) || stands_alone(last) || stands_alone(next)
}

/// `sensor57` is two words, but `s3` and `mp3` are one each.
fn starts_number(word: &str, next: char) -> bool {
    next.is_ascii_digit() && word.len() >= MIN_STEM && word.chars().all(char::is_alphabetic)
}

/// Thai, Lao, Japanese and Chinese have no spaces between words, so each character counts as one.
const fn stands_alone(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{eff}' | '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}')
}

/// Removes common English endings, so that "ships", "shipped" and "shipping" become equal.
fn stem(word: &mut String) {
    if !word.is_ascii() {
        return;
    }
    if !["ss", "us"].iter().any(|end| word.ends_with(end)) {
        strip(word, &["s"]);
    }
    if !word.ends_with("eed") {
        strip(word, &["ing", "ed"]);
    }
    strip(word, &["ation", "ator", "ate", "ment", "ion", "er", "at", "e"]);
    match *word.as_bytes() {
        [_, _, .., b'y'] => {
            word.pop();
            word.push('i');
        }
        [_, _, .., before, last] if before == last && last.is_ascii_alphabetic() => word.truncate(word.len() - 1),
        _ => {}
    }
}

/// Removes the first of `suffixes` that leaves a long enough stem.
fn strip(word: &mut String, suffixes: &[&str]) {
    let mut lengths = suffixes.iter().filter_map(|suffix| word.strip_suffix(suffix)).map(str::len);
    if let Some(len) = lengths.find(|len| *len >= MIN_STEM) {
        word.truncate(len);
    }
}
