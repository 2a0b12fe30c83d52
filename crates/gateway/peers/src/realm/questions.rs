//! The open questions about services to one member. They wait for a link as messages do.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use sinew_connection::Outgoing;
use sinew_overlay::RequestError;
use sinew_wire::MeshControl;
use tokio::sync::{Notify, Semaphore, oneshot};

/// Further questions wait for their turn.
const MAX_OPEN: usize = 64;

pub(crate) struct Questions {
    state: Mutex<State>,
    slots: Semaphore,
    opened: Notify,
}

#[derive(Default)]
struct State {
    /// The latest link. It ignores frames once it has ended.
    link: Weak<Outgoing>,
    open: BTreeMap<u64, (MeshControl, oneshot::Sender<Vec<u8>>)>,
    last_id: u64,
}

impl fmt::Debug for Questions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Questions").finish_non_exhaustive()
    }
}

/// Removes a question when nobody waits for its answer any more.
struct Open<'a>(&'a Questions, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.state.lock().open.remove(&self.1);
    }
}

impl Questions {
    pub(crate) fn new() -> Self {
        Self { state: Mutex::default(), slots: Semaphore::new(MAX_OPEN), opened: Notify::new() }
    }

    /// Has no deadline. Cancel safe.
    pub(crate) async fn ask(&self, body: &[u8]) -> Result<Bytes, RequestError> {
        let _slot = self.slots.acquire().await;
        let (sender, answer) = oneshot::channel();
        let _open = self.open(body, sender);

        let answer = answer.await.map_err(|_| RequestError::Lost)?;
        if answer.is_empty() { Err(RequestError::Refused) } else { Ok(answer.into()) }
    }

    fn open(&self, body: &[u8], sender: oneshot::Sender<Vec<u8>>) -> Open<'_> {
        let mut state = self.state.lock();
        state.last_id += 1;

        let id = state.last_id;
        let question = MeshControl::Question { id, body: body.to_vec() };
        if let Some(link) = state.link.upgrade() {
            link.mesh_control(&question);
        }

        state.open.insert(id, (question, sender));
        self.opened.notify_waiters();
        Open(self, id)
    }

    /// Sends the open questions over a new link.
    pub(crate) fn link_up(&self, link: &Arc<Outgoing>) {
        let mut state = self.state.lock();
        state.link = Arc::downgrade(link);
        state.open.values().for_each(|(question, _)| link.mesh_control(question));
    }

    pub(crate) fn answered(&self, id: u64, body: Vec<u8>) {
        if let Some((_, sender)) = self.state.lock().open.remove(&id) {
            let _gave_up = sender.send(body);
        }
    }

    /// Fails the open questions, so that discovery repeats them over the overlay.
    pub(crate) fn dial_failed(&self) {
        self.state.lock().open.clear();
    }

    pub(crate) fn are_open(&self) -> bool {
        !self.state.lock().open.is_empty()
    }

    /// Waits until a question is open. Cancel safe.
    pub(crate) async fn has_work(&self) {
        // Created before the check, so that a question in between is not missed.
        let opened = self.opened.notified();
        if !self.are_open() {
            opened.await;
        }
    }
}
