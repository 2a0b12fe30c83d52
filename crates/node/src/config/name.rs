//! Node names: which are valid, and the default.

use super::values::quoted;

/// Maximum length in bytes, as for a Linux host name.
const MAX_NAME: usize = 64;

/// These characters need no quoting in a shell, a table column or a metric label.
fn is_allowed(c: char) -> bool {
    c.is_alphanumeric() || "-_.".contains(c)
}

pub(super) fn check(name: &str) -> Result<(), String> {
    if !(1..=MAX_NAME).contains(&name.len()) {
        return Err(format!("{} is {} bytes long, not 1 to {MAX_NAME}", quoted(name), name.len()));
    }
    match name.chars().find(|c| !is_allowed(*c)) {
        Some(c) => Err(format!("{name:?} contains {c:?}: use only letters, digits, '-', '_' and '.'")),
        None => Ok(()),
    }
}

/// The host name, turned into a valid node name.
pub(super) fn of_host() -> String {
    sanitize(&hostname::get().unwrap_or_default().to_string_lossy(), "")
}

/// A valid name that starts with as much of `text` as fits and ends with `suffix`.
pub(super) fn sanitize(text: &str, suffix: &str) -> String {
    let mut name = if text.is_empty() { "node".to_owned() } else { text.replace(|c| !is_allowed(c), "-") };
    while name.len() + suffix.len() > MAX_NAME && name.pop().is_some() {}
    name + suffix
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_host_name_gives_a_valid_node_name(host in ".{0,100}", suffix in "(-[0-9]{1,5})?") {
            let name = sanitize(&host, &suffix);
            prop_assert_eq!(check(&name), Ok(()));
            prop_assert!(name.ends_with(&suffix));
        }
    }
}
