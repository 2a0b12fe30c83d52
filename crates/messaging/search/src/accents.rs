//! Removes the accents of Latin letters. Full Unicode normalization would add large tables to the SDK.

/// The base letters of U+00E0 to U+017F, or `-` for none.
const BASE_LETTERS: &[u8; 160] = b"\
    aaaaaa-ceeeeiiii-nooooo-ouuuuy-yaaaaaaccccccccddddeeeeeeeeeegggggggghhhhiiiiiiii\
    ii--jjkk-llllll--llnnnnnn---oooooo--rrrrrrssssssssttttttuuuuuuuuuuuuwwyyyzzzzzz-";

/// Whether `c` is an accent that combines with the letter before it.
pub(crate) const fn is_accent(c: char) -> bool {
    matches!(c, '\u{300}'..='\u{36f}')
}

/// Replaces the accented letters of a lower-case word with their base letters, and `ß` with `ss`.
pub(crate) fn remove_accents(word: &mut String) {
    if !word.is_ascii() {
        *word = word.replace('ß', "ss").chars().filter(|c| !is_accent(*c)).map(base_letter).collect();
    }
}

fn base_letter(c: char) -> char {
    let base = (c as usize).checked_sub(0xe0).and_then(|index| BASE_LETTERS.get(index));
    base.copied().filter(u8::is_ascii_alphabetic).map_or(c, char::from)
}
