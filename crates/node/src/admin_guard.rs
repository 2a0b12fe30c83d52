//! Keeps the host's other users away from the admin server, and lets the node's own user in.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use sinew_access::SharedAccess;
use sinew_observe::{Guard, LocalPass};
use sinew_store::atomic_file;
use tracing::{debug, warn};

use crate::data_dir::load_or_create_token;
use crate::{ADMIN_TOKEN_NAME, runtime_dir};

const NAME: &str = "admin-pass";

#[derive(Debug)]
pub(crate) struct AdminGuard {
    access: SharedAccess,
    generated_token: Option<String>,
    pass: LocalPass,
    pass_file: Mutex<Option<PathBuf>>,
}

/// Removes the file of the pass when it is dropped. The server's tasks may keep the guard for longer, when the next node
/// already has the data directory.
#[derive(Debug)]
pub(crate) struct PassRemover(pub(crate) Arc<AdminGuard>);

impl AdminGuard {
    /// Writes its files into the data directory now, because the disk may be full when they are needed. Blocks.
    pub(crate) fn new(admin: SocketAddr, data_dir: Option<&Path>, has_token: bool, access: SharedAccess) -> Self {
        let generate = |dir: &Path| {
            let token = load_or_create_token(&dir.join(ADMIN_TOKEN_NAME));
            token.inspect_err(|error| warn!(%error, "the node has no admin token")).ok()
        };
        let generated_token = data_dir.filter(|_| !has_token).and_then(generate);

        let pass = LocalPass::new(admin);
        let pass_file = data_dir.and_then(|dir| write(&pass, dir.join(NAME)).ok());
        Self { access, generated_token, pass, pass_file: Mutex::new(pass_file) }
    }
}

impl Guard for AdminGuard {
    fn is_secured(&self) -> bool {
        !self.access.load().is_unrestricted()
    }

    fn generated_token(&self) -> Option<&str> {
        self.generated_token.as_deref()
    }

    fn pass(&self) -> &LocalPass {
        &self.pass
    }

    /// If the data directory has none, this writes one into the user's runtime directory.
    fn pass_file(&self) -> Option<PathBuf> {
        let mut path = self.pass_file.lock();
        if !path.as_deref().is_some_and(Path::exists) {
            let directory = runtime_dir::path();
            let file = directory.join(format!("{}-{:08x}.{NAME}", std::process::id(), rand::random::<u32>()));
            let written = runtime_dir::create(&directory).and_then(|()| write(&self.pass, file));
            *path = written.inspect_err(|error| debug!(%error, "commands on this host need the admin token")).ok();
        }
        path.clone()
    }
}

fn write(pass: &LocalPass, path: PathBuf) -> io::Result<PathBuf> {
    atomic_file::replace(&path, |file| file.write_all(pass.reveal().as_bytes()))?;
    std::path::absolute(path)
}

impl Drop for PassRemover {
    fn drop(&mut self) {
        if let Some(path) = self.0.pass_file.lock().take() {
            let _gone = std::fs::remove_file(path);
        }
    }
}
