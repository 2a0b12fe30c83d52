//! Lends Python's large `bytes` to the runtime, which would otherwise need a copy.
//!
//! Only a thread with the interpreter's lock may release an object. pyo3 can put that off, but until the next call into
//! this module, which an idle program never makes, and behind a lock that a forked child may inherit while it is held.
//! So the runtime returns each buffer to a list of this process, which Python's threads empty when they poll or lend.
//!
//! A buffer stays valid after the interpreter's end, because Python never frees an object that is still referenced.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;
use tokio::sync::Notify;

use crate::process::spawn;

/// A shorter payload is cheaper to copy.
const LENT_FROM: usize = 32 * 1024;

/// How long a returned buffer may wait before a thread is woken only to release it.
const RELEASE_DELAY: Duration = Duration::from_millis(250);

static RETURNS: ArcSwapOption<Returns> = ArcSwapOption::const_empty();

#[derive(Default)]
struct Returns {
    /// Each new loan empties it, so it never has more buffers than were lent at once.
    buffers: Mutex<Vec<PyBackedBytes>>,
    has_grown: Notify,
    collector: Arc<AtomicWaker>,
}

/// Call it before the first loan of a process. The result is woken when buffers wait for [`release_returned`].
pub(crate) fn start() -> PyResult<Arc<AtomicWaker>> {
    if let Some(returns) = RETURNS.load_full() {
        return Ok(Arc::clone(&returns.collector));
    }

    let returns = Arc::new(Returns::default());
    let _detached = spawn(remind(Arc::clone(&returns)))?;
    RETURNS.store(Some(Arc::clone(&returns)));
    Ok(Arc::clone(&returns.collector))
}

async fn remind(returns: Arc<Returns>) {
    loop {
        returns.has_grown.notified().await;
        tokio::time::sleep(RELEASE_DELAY).await;
        if !returns.buffers.lock().is_empty() {
            returns.collector.wake();
        }
    }
}

/// Called in a forked child.
pub(crate) fn forget_parent() {
    std::mem::forget(RETURNS.swap(None));
}

pub(crate) fn release_returned(_attached: Python<'_>) {
    if let Some(returns) = &*RETURNS.load() {
        let buffers = std::mem::take(&mut *returns.buffers.lock());
        drop(buffers);
    }
}

/// The content of `bytes`, which any thread may keep and drop.
pub(crate) fn lend(bytes: &Bound<'_, PyBytes>) -> Bytes {
    // Releasing an object of a subclass could run the program's code in the middle of a poll.
    if bytes.as_bytes().len() < LENT_FROM || !bytes.is_exact_instance_of::<PyBytes>() || RETURNS.load().is_none() {
        return Bytes::copy_from_slice(bytes.as_bytes());
    }

    release_returned(bytes.py());
    Bytes::from_owner(Loan(Some(bytes.clone().into())))
}

/// Empty only while it is dropped.
struct Loan(Option<PyBackedBytes>);

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        // A forked child that has not connected has no runtime, so this thread is Python's, and releases the buffer.
        if let Some(returns) = &*RETURNS.load() {
            returns.buffers.lock().extend(self.0.take());
            returns.has_grown.notify_one();
        }
    }
}
