//! Prepares access control before the listeners open, and starts it once the gateway exists.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use sinew_access::{Invite, JoinFile};
use sinew_admission::{AccessControl, AccessStore};
use sinew_link::{Address, Dialer, Identity};
use sinew_observe::{Health, Readings, Scope};
use sinew_peers::{AccessParts, AccessService, Gateway};

use super::disk::{SIGNATURE, invalid};
use super::store::FileStore;
use crate::data_dir::StorageError;
use crate::{Invalid, Settings, StartError, component_config, former_store};

#[derive(Debug)]
pub(crate) struct AccessSetup {
    pub(crate) control: AccessControl,
    store: FileStore,
    join_file: Option<JoinFile>,
}

impl AccessSetup {
    /// Reads the join file. Returns the settings with the realm and the default listeners that follow from it.
    pub(crate) fn read(settings: &Settings, identity: &Identity) -> Result<(Self, Settings), StartError> {
        let (store, mut settings) = (FileStore::new(settings), settings.with_joined_defaults());
        let Some(file) = store.changed_join_file().map_err(StorageError::Access)? else {
            ensure_not_joined(&settings).map_err(StorageError::Access)?;
            // The join file that allowed public listeners may have been removed since the first validation.
            settings.validate()?;
            let control = AccessControl::unrestricted().trusting(settings.trust_loopback, settings.open);
            return Ok((Self { control, store, join_file: None }, settings));
        };
        let (joined, configured) = (file.invite.realm().name(), &settings.realm);
        if configured != joined && *configured != Settings::default().realm {
            let problem =
                format!("is {configured:?}, but the node has joined {joined:?}: unset it, or run sinew realm leave");
            return Err(Invalid { key: "realm", problem }.into());
        }
        settings.realm = joined.to_owned();

        let control = AccessControl::closed(&file.invite, &settings.node_name(), identity.peer_id());
        let control = control.trusting(settings.trust_loopback, settings.open);
        Ok((Self { control, store, join_file: Some(file) }, settings))
    }

    pub(crate) const fn is_invited(&self) -> bool {
        self.join_file.is_some()
    }

    pub(crate) fn invite(&self) -> Option<&Invite> {
        self.join_file.as_ref().map(|file| &file.invite)
    }

    pub(crate) async fn start(
        self,
        settings: &Settings,
        identity: &Identity,
        gateway: &Gateway,
        listeners: &[Address],
        holder: Option<IpAddr>,
        (health, readings): (&Health, &Readings),
    ) -> AccessService {
        let has_replica = || settings.data_dir.as_deref().is_some_and(former_store::has_replica);
        let awaits_backup = settings.store_restore && !has_replica();

        let is_unsaved = self.store.is_unsaved();
        let help = "1 if a node without a data directory cannot save its access list";
        readings.gauge("access_unsaved", help, move || is_unsaved.load(std::sync::atomic::Ordering::Relaxed).into());

        let parts = AccessParts {
            name: settings.node_name(),
            started_open: settings.open,
            started_invited: self.is_invited(),
            unsaved_key: settings.identity_file().is_none(),
            trusts_join_file: settings.trust_join_file,
            searches: settings.meet || component_config::discovery(settings).expects_peers,
            listeners: listeners.to_vec(),
            contacts: settings
                .mesh
                .bootstrap
                .iter()
                .filter_map(|address| contact_of(address))
                .chain(holder.map(|host| host.to_string()))
                .collect(),
            gateway: gateway.clone(),
            dialer: Dialer::new(identity.clone(), component_config::link(settings)),
            store: Arc::new(self.store),
            awaits_backup,
        };
        let service = AccessService::start(parts, self.join_file).await;
        let status = service.status();
        status.export(readings);
        health.probe("access", Scope::Ready, move || status.problem().map_or(Ok(()), Err));
        service
    }
}

/// Where a bootstrap node takes clients: at the same URL, or else at the default port of its host.
fn contact_of(bootstrap: &str) -> Option<String> {
    match sinew_overlay::websocket_url(bootstrap) {
        Some(url) => Some(url.to_string()),
        None => bootstrap.split('/').nth(2).map(str::to_owned),
    }
}

/// A node whose join file is lost must not start without access control.
fn ensure_not_joined(settings: &Settings) -> io::Result<()> {
    if let Some(path) = settings.join_path() {
        return Err(invalid(&path, "the join file is missing or not accessible; check its path and its owner"));
    }
    match settings.data_dir.as_ref().filter(|dir| dir.join(SIGNATURE).exists()) {
        Some(dir) => {
            Err(invalid(dir, "has an access list but no invite: run sinew realm join INVITE, or sinew realm leave"))
        }
        None => Ok(()),
    }
}
