//! Configuration errors.

use std::fmt;
use std::path::PathBuf;

use super::values::quoted;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The value was not set.
    Default,
    /// The configuration file, with the line.
    File(PathBuf, usize),
    /// An environment variable.
    Environment(String),
    /// A flag of the command line.
    Flag(String),
}

impl Origin {
    /// The start of an error about a key. An argument of an SDK may have the key's own name, which is said only once.
    fn before(&self, key: &str) -> String {
        match self {
            Self::Flag(name) if name == key => String::new(),
            _ => format!("{self}: "),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path, line) => write!(f, "{}:{line}", path.display()),
            Self::Environment(name) | Self::Flag(name) => f.write_str(name),
        }
    }
}

/// Why a configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file can't be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        r#source: std::io::Error,
    },
    /// The file is not TOML.
    #[error("{}:{line}: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Line of the first error, counted from 1.
        line: usize,
        /// What is wrong.
        message: String,
    },
    /// There is no such key.
    #[error("{origin}: unknown key {}{}", quoted(.key), did_you_mean(*.similar))]
    UnknownKey {
        /// Where the key was set.
        origin: Origin,
        /// The key.
        key: String,
        /// A known key that looks like it.
        similar: Option<&'static str>,
    },
    /// A value of the wrong type.
    #[error("{}{key}: {problem}", .origin.before(.key))]
    Value {
        /// Where the value was set.
        origin: Origin,
        /// The key.
        key: &'static str,
        /// What is wrong.
        problem: String,
    },
    /// A value that is out of bounds or conflicts with another.
    #[error("{}{invalid}", .origin.before(.invalid.key))]
    Invalid {
        /// Where the value came from.
        origin: Origin,
        /// What is wrong.
        invalid: Invalid,
    },
}

fn did_you_mean(similar: Option<&'static str>) -> String {
    similar.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default()
}

/// A value that is out of bounds or conflicts with another.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct Invalid {
    /// Name of the key.
    pub key: &'static str,
    /// What is wrong with its value, and what to do.
    pub problem: String,
}
