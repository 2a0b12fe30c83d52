use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};
use sinew_wire::{Control, Limit, Refusal};

use crate::client::Client;
use crate::error::services::WatchError;
use crate::services::watch_queue::WatchQueue;
use crate::standing::{next_number, reason_for_end};
use crate::state::{LinkPhase, Shared, State};

/// An item of a [`ServiceWatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServiceEvent {
    /// An instance of a service has come, gone or been replaced, so the number may be as before. Rapid changes are
    /// merged.
    Changed {
        /// The service.
        name: String,
        /// Its instances in the realm; 0 if the service is gone.
        instances: u32,
    },
    /// The client has reconnected or missed changes. Discard the services seen so far: the current ones follow.
    Resync,
}

impl Client {
    /// Watches the services whose names start with `prefix`, compared byte by byte. An empty prefix matches all. The
    /// stream yields the existing services first, then changes.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::WatchError> {
    /// use sinew_client::ServiceEvent;
    ///
    /// let mut watch = client.watch_services("images.").await?;
    /// while let Some(event) = watch.next().await {
    ///     match event {
    ///         ServiceEvent::Changed { name, instances: 0 } => println!("{name} is gone"),
    ///         ServiceEvent::Changed { name, instances } => println!("{name}: {instances}"),
    ///         ServiceEvent::Resync => println!("from the beginning"),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Waits for a connection, and returns once the request is queued. If the node refuses, the stream ends: see
    /// [`ServiceWatch::end_reason`]. Cancel safe.
    ///
    /// # Errors
    /// The prefix is longer than a name or has control characters; or the client is closed.
    pub async fn watch_services(&self, prefix: impl Into<String> + Send) -> Result<ServiceWatch, WatchError> {
        let prefix = prefix.into();
        Control::WatchServices { request: 0, prefix: prefix.clone() }.validate().map_err(WatchError::Prefix)?;
        let queue = Arc::new(WatchQueue::new(prefix));
        let ended = || self.shared().end_error(WatchError::Closed, WatchError::Refused);
        self.shared().when_room(|state| state.add_watch(&queue, false)).await.ok_or_else(ended)?;
        Ok(ServiceWatch { queue, client: self.clone() })
    }
}

/// A [`Stream`] of changes to services. Created by [`Client::watch_services`].
///
/// After a reconnect it continues with [`ServiceEvent::Resync`]. Its memory is bounded even if it is not read. It keeps
/// the client connected; drop it to stop watching.
pub struct ServiceWatch {
    queue: Arc<WatchQueue>,
    client: Client,
}

impl ServiceWatch {
    /// The prefix.
    pub fn prefix(&self) -> &str {
        &self.queue.prefix
    }

    /// Returns the next event, or `None` after the watch has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<ServiceEvent> {
        StreamExt::next(self).await
    }

    /// Why the watch has ended; `None` while it has not.
    pub fn end_reason(&self) -> Option<WatchError> {
        self.queue.state.lock().ended.clone()
    }
}

impl Drop for ServiceWatch {
    fn drop(&mut self) {
        self.client.shared().with(|state| state.remove_watch(self.queue.request()));
    }
}

impl Stream for ServiceWatch {
    type Item = ServiceEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ServiceEvent>> {
        let mut state = self.queue.state.lock();
        if state.restart && state.ended.is_none() {
            state.restart = false;
            drop(state);
            self.client.shared().with(|state| state.restart_watch(&self.queue));
            state = self.queue.state.lock();
        }
        if std::mem::take(&mut state.resync) {
            return Poll::Ready(Some(ServiceEvent::Resync));
        }
        if let Some(name) = state.order.pop_front()
            && let Some(instances) = state.waiting.remove(&name)
        {
            return Poll::Ready(Some(ServiceEvent::Changed { name, instances }));
        }
        if state.ended.is_some() {
            return Poll::Ready(None);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

debug_fields!(ServiceWatch, prefix());

impl Shared {
    /// A watched service has changed.
    pub(crate) fn on_service_changed(&self, request: u32, name: String, instances: u32) {
        let queue = self.state.lock().watches.get(&request).cloned();
        if let Some(queue) = queue
            && !queue.changed(name, instances)
        {
            // Further changes are useless until the application polls and the watch restarts.
            self.with(|state| state.remove_watch(request));
        }
    }

    /// Handles a watch that the node has ended or refused.
    pub(crate) fn on_watch_ended(&self, request: u32, refusal: Option<Refusal>) {
        let Some(queue) = self.state.lock().watches.remove(&request) else { return };
        match refusal {
            // The node's queue overflowed because this client reads slowly.
            Some(Refusal::Unavailable(_) | Refusal::Limit { limit: Limit::ControlQueue, .. }) => queue.overflowed(),
            refusal => queue.end(WatchError::Refused(reason_for_end(refusal))),
        }
    }
}

impl State {
    fn add_watch(&mut self, queue: &Arc<WatchQueue>, resync: bool) {
        let request = next_number(&mut self.last_watch, |number| self.watches.contains_key(number));
        self.watches.insert(request, Arc::clone(queue));
        // Without a connection, the next one starts the watch.
        self.send_if_up(&queue.begin(request, resync));
    }

    fn restart_watch(&mut self, queue: &Arc<WatchQueue>) {
        self.remove_watch(queue.request());
        if self.is_closed() { queue.end(WatchError::Closed) } else { self.add_watch(queue, true) }
    }

    fn remove_watch(&mut self, request: u32) {
        if self.watches.remove(&request).is_some() && self.phase == LinkPhase::Up {
            self.batch.control(&Control::Unwatch { request });
        }
    }
}
