//! The switch between the quick suite and the full one. The tests of single crates include this file by its path.

/// Chooses a number of seeds, cases, nodes or messages. A run that includes the slow tests also gets the full sizes.
///
/// `.ci/tests` finds the calls of this function by its name, and runs their tests with `SINEW_FULL_SIZES`, because
/// nextest does not pass its arguments on to a test.
pub(crate) fn size<T>(quick: T, full: T) -> T {
    let has_argument = std::env::args_os().any(|argument| argument == "--include-ignored" || argument == "--ignored");
    let has_variable = std::env::var_os("SINEW_FULL_SIZES").is_some();

    if has_argument || has_variable { full } else { quick }
}
