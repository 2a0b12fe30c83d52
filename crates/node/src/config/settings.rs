//! `Settings` as an extension of `Config`.

use std::ops::{Deref, DerefMut};

use super::{Config, Settings, name};

impl Settings {
    /// A node that serves only its own process and opens no port, socket or file. Clients connect to `memory://NAME`.
    /// The name must be unique within the process. It names the listener; the field `name` names the node.
    pub fn embedded(name: &str) -> Self {
        Config::embedded(name).into()
    }

    /// The configured name, or else the host name.
    pub fn node_name(&self) -> String {
        self.name.clone().unwrap_or_else(name::of_host)
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self { config, ..Self::default() }
    }
}

impl Deref for Settings {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.config
    }
}

impl DerefMut for Settings {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.config
    }
}
