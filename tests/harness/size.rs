//! The switch between the quick suite and the full one. The tests of single crates include this file by its path.

/// Chooses a number of seeds, cases, nodes or messages. A run that includes the slow tests also gets the full sizes.
pub(crate) fn size<T>(quick: T, full: T) -> T {
    let is_full = std::env::args_os().any(|argument| argument == "--include-ignored" || argument == "--ignored");
    if is_full { full } else { quick }
}
