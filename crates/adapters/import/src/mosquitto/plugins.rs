//! The plugins of a broker. From Mosquitto 2.1 on, two of them replace `password_file` and `acl_file`.

use crate::listeners::Given;
use crate::place::{Error, Place};

const MAX_PLUGINS: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    PasswordFile,
    AclFile,
    /// It has no say in who may do what.
    Harmless,
    Unknown,
}

#[derive(Debug)]
pub(super) struct Plugin {
    pub(super) at: Place,
    pub(super) kind: Kind,
    /// The name that `plugin_load` has given it.
    name: Option<String>,
    file: Option<Given>,
}

impl Plugin {
    /// Puts the plugin's file in the place of the option that it replaces.
    pub(super) fn fill(&self, option: &mut Option<Given>) -> Result<(), Error> {
        let file = self.file.as_ref().ok_or_else(|| self.at.error("no plugin_opt_ line names this plugin's file"))?;
        if option.as_ref().is_some_and(|(path, _)| *path != file.0) {
            return Err(self.at.error("a listener has two files of this kind: join them into one"));
        }

        *option = Some(file.clone());
        Ok(())
    }
}

/// In the order of their lines. Listeners refer to them by their positions.
#[derive(Debug, Default)]
pub(super) struct Plugins(Vec<Plugin>);

impl Plugins {
    /// Returns the position of the new plugin.
    pub(super) fn load(&mut self, name: Option<&str>, path: &str, at: &Place) -> Result<usize, Error> {
        if self.0.len() == MAX_PLUGINS {
            return Err(at.error(format_args!("there may be {MAX_PLUGINS} plugins")));
        }

        let kind = match path.rsplit(['/', '\\']).next().and_then(|file| file.split('.').next()) {
            Some("mosquitto_password_file") => Kind::PasswordFile,
            Some("mosquitto_acl_file") => Kind::AclFile,
            Some("mosquitto_persist_sqlite" | "mosquitto_sparkplug_aware") => Kind::Harmless,
            _ => Kind::Unknown,
        };
        self.0.push(Plugin { at: at.clone(), kind, name: name.map(str::to_owned), file: None });
        Ok(self.0.len() - 1)
    }

    /// Where the value of `key` belongs, if that option names the file of the last plugin.
    pub(super) fn file_option(&mut self, key: &str) -> Option<&mut Option<Given>> {
        let option = key.strip_prefix("plugin_opt_").or_else(|| key.strip_prefix("auth_opt_"))?;
        let plugin = self.0.last_mut()?;
        matches!((plugin.kind, option), (Kind::PasswordFile, "password_file") | (Kind::AclFile, "acl_file"))
            .then_some(&mut plugin.file)
    }

    pub(super) fn position(&self, name: &str, at: &Place) -> Result<usize, Error> {
        let position = self.0.iter().position(|plugin| plugin.name.as_deref() == Some(name));
        position.ok_or_else(|| at.error("no plugin_load before this line has that name"))
    }

    /// `position` must come from [`Self::load`] or [`Self::position`].
    pub(super) fn get(&self, position: usize) -> &Plugin {
        &self.0[position]
    }
}
