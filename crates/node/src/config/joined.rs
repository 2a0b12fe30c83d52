//! The settings of a node that has joined a realm with an access list.

use std::path::PathBuf;

use sinew_link::Address;

use super::Settings;

/// The join file's name in the data directory.
pub(crate) const JOIN_NAME: &str = "join";

const ALL_INTERFACES: &str = "0.0.0.0";

impl Settings {
    /// The join file, if one is configured or the data directory has one.
    pub(crate) fn join_path(&self) -> Option<PathBuf> {
        let stored = || Some(self.data_dir.as_ref()?.join(JOIN_NAME)).filter(|path| path.symlink_metadata().is_ok());
        self.join_file.clone().or_else(stored)
    }

    /// Whether the node may have listeners that other hosts can reach.
    pub(crate) fn may_be_public(&self) -> bool {
        self.open || self.join_path().is_some()
    }

    /// A node that has joined listens on all interfaces by default.
    pub(crate) fn with_joined_defaults(&self) -> Self {
        let mut settings = self.clone();
        if self.join_path().is_none() {
            return settings;
        }
        if self.listen.is_none() {
            for address in settings.listen.insert(self.listeners()) {
                if let Address::Quic { host, .. } | Address::Tls { host, .. } = address {
                    *host = ALL_INTERFACES.to_owned();
                }
            }
        }
        if self.mesh.listen.is_none() && !settings.listeners().iter().all(Address::is_loopback) {
            let defaults = self.mesh.listeners().into_iter();
            settings.mesh.listen = Some(defaults.map(|address| address.replace("127.0.0.1", ALL_INTERFACES)).collect());
        }
        settings
    }
}
