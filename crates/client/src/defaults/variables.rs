//! Environment variables, and the user's directory that follows from them.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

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
}

impl fmt::Debug for Variables<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variables")
    }
}
