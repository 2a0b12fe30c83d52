//! A node inside the process.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_node::{Config, Loader};

use crate::failure::Failure;
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{made, none};

#[pyclass(frozen, module = "sinew._native")]
#[derive(Debug)]
pub(crate) struct Node(Owned<Mutex<Option<sinew_node::Node>>>, Option<PathBuf>);

/// Keys of the configuration, each with the argument that it came from and its values.
type Settings = Vec<(String, String, Vec<String>)>;

/// Starts a node that also listens at `memory://NAME`. `settings` override the file, which overrides `defaults`.
#[pyfunction]
pub(crate) fn start_node(
    name: &str,
    defaults: Settings,
    file: Option<PathBuf>,
    settings: Settings,
) -> PyResult<Operation> {
    let embedded = Config::embedded(name);
    let in_memory = embedded.listeners();
    let set =
        |loader: Loader, (key, argument, values): (String, String, Vec<String>)| loader.flag(&key, &argument, &values);
    let load = || {
        let loader = defaults.into_iter().try_fold(Loader::new(embedded), set)?;
        let loader = file.iter().try_fold(loader, |loader, file| loader.file(file))?;
        settings.into_iter().try_fold(loader, set)?.finish()
    };
    let mut settings = load().map_err(Failure::from)?.settings();
    let listeners = settings.listen.get_or_insert_default();
    listeners.retain(|address| !in_memory.contains(address));
    listeners.extend(in_memory);
    let data_dir = settings.data_dir.clone();
    Operation::spawned(async {
        let node = sinew_node::Node::start_with(settings).await?;
        Ok(made(|_| Ok(Node(Owned::new(Mutex::new(Some(node)))?, data_dir))))
    })
}

/// A node's id, name, realm and admin address, and its addresses for clients, other nodes and other protocols.
type Description = (String, String, String, Option<String>, Vec<String>, Vec<String>, Vec<String>);

#[pymethods]
impl Node {
    fn describe(&self) -> PyResult<Description> {
        let node = self.0.get()?.lock();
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
        self.1.as_deref().map(Path::as_os_str)
    }

    /// The ids of the other nodes that are up.
    fn peers(&self) -> PyResult<Vec<String>> {
        let peers = self.0.get()?.lock().as_ref().map(sinew_node::Node::peers).unwrap_or_default();
        Ok(peers.iter().map(|peer| peer.info.peer.to_string()).collect())
    }

    fn shutdown(&self) -> PyResult<Operation> {
        let node = self.0.get()?.lock().take();
        Operation::detached(async {
            if let Some(node) = node {
                node.shutdown().await;
            }
            Ok(none())
        })
    }
}
