//! Environment variables, and the user's directories that follow from them.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

/// Looks up environment variables. Tests pass their own, since a process cannot safely set any.
#[derive(Clone, Copy)]
pub struct Variables<'a>(pub &'a dyn Fn(&str) -> Option<OsString>);

impl Variables<'_> {
    pub const OF_PROCESS: Variables<'static> = Variables(&|name| std::env::var_os(name));

    /// Without the space around it. A blank variable counts as unset.
    pub(super) fn text(self, name: &str) -> Option<String> {
        Some(self.0(name)?.to_string_lossy().trim().to_owned()).filter(|text| !text.is_empty())
    }

    pub(super) fn path(self, name: &str) -> Option<PathBuf> {
        self.0(name).filter(|value| !value.is_empty()).map(PathBuf::from)
    }

    fn absolute(self, name: &str) -> Option<PathBuf> {
        self.path(name).filter(|path| path.is_absolute())
    }

    /// The directory of the user's contexts and realm keys.
    pub fn config_dir(self) -> Option<PathBuf> {
        let config = self.absolute("XDG_CONFIG_HOME").or_else(|| Some(self.absolute("HOME")?.join(".config")))?;
        Some(config.join("sinew"))
    }

    /// The default data directory of the user's node.
    pub fn data_dir(self) -> Option<PathBuf> {
        data_dir(self.path("HOME"), self.absolute("XDG_STATE_HOME"), Path::is_dir)
    }
}

impl fmt::Debug for Variables<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variables")
    }
}

/// `$XDG_STATE_HOME/sinew`, or `~/.local/share/sinew`. An unset variable and one set to its default, `~/.local/state`,
/// must find the same data, so in those two cases the directory that already exists wins.
fn data_dir(home: Option<PathBuf>, state: Option<PathBuf>, exists: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let of_home = |dir: &str| home.as_ref().map(|home| home.join(dir));
    let (share, default) = (of_home(".local/share/sinew"), of_home(".local/state/sinew"));
    let state = state.map(|state| state.join("sinew"));
    let (first, second) = match state {
        None => (share, default),
        Some(state) if Some(&state) == default.as_ref() => (default, share),
        Some(state) => return Some(state),
    };
    let found = [&first, &second].into_iter().flatten().find(|dir| exists(dir)).cloned();
    found.or(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_xdg_state_home_to_its_default_finds_the_same_data() {
        let choose = |state: Option<&str>, existing: &[&str]| {
            let exists = |dir: &Path| existing.iter().any(|known| Path::new(known) == dir);
            let dir = data_dir(Some("/h".into()), state.map(PathBuf::from), exists);
            dir.expect("there is a home").to_string_lossy().into_owned()
        };
        let (share, default) = ("/h/.local/share/sinew", "/h/.local/state/sinew");
        for existing in [share, default] {
            assert_eq!(choose(None, &[existing]), existing);
            assert_eq!(choose(Some("/h/.local/state"), &[existing]), existing);
            assert_eq!(choose(Some("/h/.local/state/"), &[existing]), existing);
        }
        // If neither directory exists, or both do, the variable decides.
        for existing in [&[][..], &[share, default]] {
            assert_eq!(choose(None, existing), share);
            assert_eq!(choose(Some("/h/.local/state"), existing), default);
        }
        assert_eq!(choose(Some("/state"), &[share]), "/state/sinew");
        assert_eq!(data_dir(None, None, |_| true), None);
    }
}
