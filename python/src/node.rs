//! A node inside the process.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_node::{ConfigError, KEYS, Loaded, Loader, Origin, Settings};

use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::{self, Owned};
use crate::sigterm::{self, Running};
use crate::value::{made, value};

#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Node {
    running: Owned<Arc<Running>>,
    data_dir: Option<PathBuf>,
    /// The drain timeout, if the program has set one.
    close_limit: Option<Duration>,
    /// While it exists, forked children let go of the data directory.
    _lock: Option<Arc<Path>>,
}

/// Keys of the configuration, each with the argument that it came from and its values.
type Arguments = Vec<(String, String, Vec<String>)>;

fn load(
    embedded: Settings,
    defaults: Arguments,
    file: Option<PathBuf>,
    settings: Arguments,
) -> Result<Loaded, ConfigError> {
    let set =
        |loader: Loader, (key, argument, values): (String, String, Vec<String>)| loader.flag(&key, &argument, &values);
    let loader = defaults.into_iter().try_fold(Loader::new(embedded), set)?;
    let loader = file.into_iter().try_fold(loader, |loader, file| loader.file(&file))?;
    settings.into_iter().try_fold(loader, set)?.finish()
}

/// What the defaults of a node depend on: whether it has an invite, is open and has its own `mesh.listen`, and its
/// bootstrap addresses.
///
/// A mistake in the settings is left to `start_node`, whose further settings may mend it.
#[pyfunction]
pub(crate) fn merged_settings(file: Option<PathBuf>, settings: Arguments) -> (bool, bool, bool, Vec<String>) {
    let Ok(loaded) = load(Settings::embedded("unused"), Vec::new(), file, settings) else { return Default::default() };
    let merged = loaded.settings();
    (merged.has_invite(), merged.open, merged.mesh.listen.is_some(), merged.mesh.bootstrap)
}

/// Starts a node that also listens at `memory://NAME`. `settings` override the file, which overrides `defaults`.
#[pyfunction]
pub(crate) fn start_node(
    name: &str,
    defaults: Arguments,
    file: Option<PathBuf>,
    settings: Arguments,
) -> PyResult<Operation> {
    let embedded = Settings::embedded(name);
    let in_memory = embedded.listeners();
    let loaded = load(embedded, defaults, file, settings).map_err(Failure::from)?;
    let mut settings = loaded.settings();
    let has_limit =
        KEYS.iter().any(|key| key.name == "drain_timeout" && !matches!(loaded.origin(key), Origin::Default));
    let close_limit = has_limit.then_some(settings.drain_timeout);
    let listeners = settings.listen.get_or_insert_default();
    listeners.retain(|address| !in_memory.contains(address));
    listeners.extend(in_memory);
    let data_dir = settings.data_dir.clone();
    Operation::spawned(async move {
        let node = sinew_node::Node::start_with(settings).await?;
        let _lock = data_dir.as_ref().and_then(|directory| process::descriptors()?.add_lock(&directory.join("lock")));
        let running = Arc::new(Mutex::new(Some(node)));
        Ok(made(move |_| Ok(Node { running: Owned::new(running)?, data_dir, close_limit, _lock })))
    })
}

/// A node's id, name, realm and admin address, and its addresses for clients, other nodes and other protocols.
type Description = (String, String, String, Option<String>, Vec<String>, Vec<String>, Vec<String>);

#[pymethods]
impl Node {
    fn describe(&self) -> PyResult<Description> {
        let node = self.running.get()?.lock();
        let node = node.as_ref().ok_or_else(|| Failure::new("ConnectError", "the node has stopped"))?;
        Ok((
            node.peer_id().to_string(),
            node.name().to_owned(),
            node.realm_name().to_owned(),
            node.admin_address().map(|address| address.to_string()),
            node.client_addresses().iter().map(ToString::to_string).collect(),
            node.mesh_addresses(),
            node.protocol_addresses().iter().map(ToString::to_string).collect(),
        ))
    }

    fn data_dir(&self) -> Option<&OsStr> {
        self.data_dir.as_deref().map(Path::as_os_str)
    }

    /// The ids of the other nodes that are up.
    fn peers(&self) -> PyResult<Vec<String>> {
        let peers = self.running.get()?.lock().as_ref().map(sinew_node::Node::peers).unwrap_or_default();
        Ok(peers.iter().map(|peer| peer.info.peer.to_string()).collect())
    }

    /// Lets SIGTERM close the node before it ends the process.
    fn close_on_sigterm(&self) -> PyResult<()> {
        Ok(sigterm::close_first(self.running.get()?)?)
    }

    /// Gives the numbers of discarded and of stranded messages.
    fn shutdown(&self) -> PyResult<Operation> {
        let postponed = sigterm::postpone();
        let node = self.running.get()?.lock().take();
        let limit = self.close_limit;
        Operation::detached(async move {
            let closed = match (node, limit) {
                (Some(node), Some(limit)) => Some(node.close_within(limit).await),
                (Some(node), None) => Some(node.close().await),
                (None, _) => None,
            };
            drop(postponed);
            Ok(value(closed.map_or((0, 0), |closed| (closed.discarded, closed.stranded))))
        })
    }
}
