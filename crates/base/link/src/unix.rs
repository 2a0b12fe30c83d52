use std::fs::{self, Permissions};
use std::io::{self};
use std::mem::MaybeUninit;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tracing::{debug, info};

use crate::identity::create_private_dir;
use crate::{Address, BindError};

/// A listening socket. Dropping it removes the socket file.
#[derive(Debug)]
pub(crate) struct Bound {
    listener: watch::Receiver<Arc<UnixListener>>,
    file: SocketFile,
}

/// The file of a listener's Unix socket. Cheap to clone, and it does not keep the listener alive.
#[derive(Debug, Clone)]
pub struct SocketFile(Arc<Mutex<Option<Listening>>>);

#[derive(Debug)]
struct Listening {
    path: PathBuf,
    listener: watch::Sender<Arc<UnixListener>>,
}

impl Bound {
    /// Cancel safe.
    pub(crate) async fn accept(&mut self) -> io::Result<UnixStream> {
        loop {
            let listener = Arc::clone(&self.listener.borrow_and_update());
            tokio::select! {
                accepted = listener.accept() => return accepted.map(|(stream, _)| stream),
                Ok(()) = self.listener.changed() => {}
            }
        }
    }

    pub(crate) fn file(&self) -> SocketFile {
        self.file.clone()
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        if let Some(listening) = self.file.0.lock().take() {
            let _gone_already = fs::remove_file(&listening.path);
        }
    }
}

impl SocketFile {
    /// Binds the socket again if its file is gone and its listener is alive. Blocks, and needs a tokio runtime.
    ///
    /// It creates no directory, because somebody may have removed that on purpose. It leaves a relative path alone,
    /// because the working directory may have changed.
    pub fn restore(&self) {
        let listening = self.0.lock();
        let Some(Listening { path, listener }) = &*listening else { return };

        let is_gone = fs::symlink_metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if is_gone
            && path.is_absolute()
            && let Ok(again) = listen(path)
        {
            info!(path = %path.display(), "the socket file was removed, and has been put back");
            listener.send_replace(Arc::new(again));
        }
    }
}

/// Binds the socket with mode 0600, replacing a stale socket file. Creates missing directories with mode 0700.
pub(crate) fn bind(path: &Path) -> Result<Bound, BindError> {
    let address = Address::Unix(path.to_owned());
    let failed = |error| BindError::from_io(&address, error);
    if let Some(directory) = path.parent() {
        create_private_dir(directory).map_err(failed)?;
    }
    let listener = match listen(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            remove_stale(path, &address)?;
            listen(path)
        }
        bound => bound,
    };

    let (sender, listener) = watch::channel(Arc::new(listener.map_err(failed)?));
    let listening = Listening { path: path.to_owned(), listener: sender };
    Ok(Bound { listener, file: SocketFile(Arc::new(Mutex::new(Some(listening)))) })
}

/// Binds a name in the abstract namespace, which has no file and no permissions.
pub(crate) fn bind_abstract(path: &Path) -> io::Result<Bound> {
    let (_never_replaced, listener) = watch::channel(Arc::new(UnixListener::bind(path)?));
    Ok(Bound { listener, file: SocketFile(Arc::default()) })
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600)).inspect_err(|_| _ = fs::remove_file(path))?;
    Ok(listener)
}

fn remove_stale(path: &Path, address: &Address) -> Result<(), BindError> {
    let failed = |error| BindError::from_io(address, error);
    if !fs::symlink_metadata(path).map_err(failed)?.file_type().is_socket() {
        return Err(BindError::NotASocket(path.to_owned()));
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            debug!(path = %path.display(), "removing the socket file of a process that is gone");
            fs::remove_file(path).map_err(failed)
        }
        // Another process listens there, or we have no permission to check.
        _ => Err(BindError::InUse(address.clone())),
    }
}

/// Waits until the stream has data, or has ended without any. Cancel safe.
pub(crate) async fn spoken(stream: &UnixStream) -> io::Result<bool> {
    loop {
        // A new stream always reports readiness. A peek that would block clears it.
        stream.readable().await?;
        let look = || SockRef::from(stream).peek(&mut [MaybeUninit::uninit()]);
        match stream.try_io(Interest::READABLE, look) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            looked => return looked.map(|count| count > 0),
        }
    }
}

/// The peer's user id and process id, for display.
pub(crate) fn name_of_peer(stream: &UnixStream) -> String {
    match stream.peer_cred() {
        Ok(cred) => match cred.pid() {
            Some(pid) => format!("uid {} pid {pid}", cred.uid()),
            None => format!("uid {}", cred.uid()),
        },
        Err(_) => "unknown".to_owned(),
    }
}

/// The number of this thread's namespace of a kind, such as `net`. It is 0 on systems without namespaces.
pub(crate) fn namespace(kind: &str) -> io::Result<u64> {
    if cfg!(target_os = "linux") { Ok(fs::metadata(format!("/proc/thread-self/ns/{kind}"))?.ino()) } else { Ok(0) }
}
