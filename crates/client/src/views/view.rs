use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_topic::Pattern;
use sinew_wire::Control;
use sinew_wire::view::{Presence, ViewSource};

use crate::client::Client;
use crate::clock::wait_for;
use crate::error::services::WatchError;
use crate::received::Message;
use crate::state::Shared;
use crate::views::copy::LocalCopy;
use crate::views::entries::{Entry, ViewChange};
use crate::views::shared::SharedView;

impl Client {
    /// Opens a live view of the announced instances whose names start with `prefix`, compared byte by byte. It shows
    /// the names that this client may call.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::Error> {
    /// use sinew_client::{Service, ViewChange};
    ///
    /// let me = client.announce(Service::new("rooms.sales.ann").metadata("typing", "no")).await?;
    /// let mut room = client.presence("rooms.sales.").await?;
    /// println!("{} are here", room.len());
    ///
    /// me.update([("typing", "yes")]).await?;
    /// while let Some(change) = room.next().await {
    ///     match change {
    ///         ViewChange::Added(user) => println!("{} has joined", user.name),
    ///         ViewChange::Removed(user) => println!("{} has left", user.name),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// An instance whose connection ends stays for 6 s, so a reconnect shows no leave. An instance that is withdrawn, or
    /// whose client closes or is revoked, leaves at once.
    ///
    /// Waits for a connection and for the first list. Cancel safe.
    ///
    /// # Errors
    /// The prefix is longer than a name or has control characters, the node refused, or the client is closed.
    #[doc(alias = "liveliness", alias = "online")]
    pub async fn presence(&self, prefix: impl Into<String> + Send) -> Result<View<Presence>, WatchError> {
        self.open_view(ViewSource::Presence { prefix: prefix.into(), by_name: false }, instance).await
    }

    /// Like [`Client::presence`], with one entry for each name: its most recently announced or updated instance. So a
    /// user with three tabs joins once and leaves once.
    ///
    /// # Errors
    /// Those of [`Client::presence`].
    pub async fn presence_by_name(&self, prefix: impl Into<String> + Send) -> Result<View<Presence>, WatchError> {
        self.open_view(ViewSource::Presence { prefix: prefix.into(), by_name: true }, instance).await
    }

    /// Opens a live view of the retained values whose topics match `pattern`. It follows every update and removal, and
    /// shows no message that was not retained.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::Error> {
    /// let config = client.retained("config.>").await?;
    /// if let Some(limit) = config.get("config.limit") {
    ///     println!("{:?}", limit.payload());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Waits for a connection and for the first list. Cancel safe.
    ///
    /// # Errors
    /// The pattern is invalid, the node refused, the view is too large, or the client is closed.
    pub async fn retained(&self, pattern: impl AsRef<str> + Send) -> Result<View<Message>, WatchError> {
        let pattern = Pattern::parse(pattern.as_ref()).map_err(WatchError::Pattern)?;
        self.open_view(ViewSource::Retained(pattern.as_str().to_owned()), value).await
    }

    async fn open_view<T>(&self, source: ViewSource, convert: fn(&Entry) -> Option<T>) -> Result<View<T>, WatchError> {
        Control::OpenView { view: 0, source: source.clone() }.validate().map_err(WatchError::Prefix)?;
        let shared = Arc::new(SharedView::new(source));
        let ended = || self.shared().end_error(WatchError::Closed, WatchError::Refused);
        self.shared().when_room(|state| state.add_view(&shared)).await.ok_or_else(ended)?;

        // Created before the wait, so that cancellation closes the view.
        let view = View { shared, client: self.clone(), convert, next: Mutex::new(None) };
        wait_until(&view.shared, |copy| copy.is_open).await?;
        Ok(view)
    }
}

fn instance(entry: &Entry) -> Option<Presence> {
    if let Entry::Instance(presence) = entry { Some(Presence::clone(presence)) } else { None }
}

fn value(entry: &Entry) -> Option<Message> {
    if let Entry::Value(message, _) = entry { Some(message.clone()) } else { None }
}

async fn wait_until(view: &SharedView, holds: fn(&LocalCopy) -> bool) -> Result<(), WatchError> {
    let check = || {
        let copy = view.copy.lock();
        copy.ended.clone().map(Err).or_else(|| holds(&copy).then_some(Ok(())))
    };
    wait_for(&view.changed, check).await
}

/// A copy of some instances or retained values that keeps itself current, and a [`Stream`] of its changes. Created by
/// [`Client::presence`] and [`Client::retained`].
///
/// The entries are current whether or not you read the changes. Unread changes of one entry are merged. While the client
/// is disconnected, the entries stay and the view is incomplete. Afterwards the view reports only what has changed.
///
/// If the client loses the permission for the view or is revoked, the view is emptied and ends.
///
/// A view keeps the client connected; drop it to close it.
pub struct View<T> {
    shared: Arc<SharedView>,
    client: Client,
    convert: fn(&Entry) -> Option<T>,
    /// The wait for the next change. The lock only makes the view `Sync`.
    next: Mutex<Option<BoxFuture<'static, Option<ViewChange<Entry>>>>>,
}

impl<T> View<T> {
    /// Whether the view has everything. Otherwise an entry may be missing or out of date: the client is disconnected,
    /// its node is catching up, or another node that matters cannot be reached.
    pub fn is_complete(&self) -> bool {
        self.shared.copy.lock().is_complete
    }

    /// Waits until the view is complete. Cancel safe.
    ///
    /// # Errors
    /// The view has ended.
    pub fn wait_complete(&self) -> BoxFuture<'static, Result<(), WatchError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { wait_until(&shared, |copy| copy.is_complete).await })
    }

    /// All entries, sorted by name or topic.
    pub fn entries(&self) -> Vec<T> {
        self.read(|copy| copy.entries.iter().filter_map(|(_, entry)| (self.convert)(entry)).collect())
    }

    /// The value of a topic, or the first instance of a name.
    pub fn get(&self, name: &str) -> Option<T> {
        self.read(|copy| copy.entries.named(name).and_then(self.convert))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.read(|copy| copy.entries.len())
    }

    /// Whether the view has no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the next change since the first list, or `None` after the view has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<ViewChange<T>> {
        StreamExt::next(self).await
    }

    /// Why the view has ended; `None` while it has not.
    pub fn end_reason(&self) -> Option<WatchError> {
        self.shared.copy.lock().ended.clone()
    }

    /// Ends the view with [`WatchError::Closed`]. Its last entries can still be read.
    pub fn close(&self) {
        self.client.shared().with(|state| state.remove_view(&self.shared));
        self.shared.update(|copy| copy.end(WatchError::Closed));
    }

    /// No task removes the entries whose time has come, so each reader does.
    fn read<R>(&self, read: impl FnOnce(&LocalCopy) -> R) -> R {
        let mut copy = self.shared.copy.lock();
        copy.entries.expire(clock::now());
        read(&copy)
    }
}

async fn next_change(view: Arc<SharedView>, client: Arc<Shared>) -> Option<ViewChange<Entry>> {
    loop {
        let changed = view.changed.notified();
        let deadline = {
            let mut copy = view.copy.lock();
            let deadline = copy.entries.expire(clock::now());
            let change = copy.next_change();
            if change.is_some() || copy.ended.is_some() {
                return change;
            }
            deadline
        };

        match deadline {
            Some(deadline) => _ = client.clock.timeout_at(deadline.into(), changed).await,
            None => changed.await,
        }
    }
}

impl<T> Stream for View<T> {
    type Item = ViewChange<T>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<ViewChange<T>>> {
        let Self { shared, client, convert, next } = self.get_mut();
        let next = next.get_mut();
        let begin = || next_change(Arc::clone(shared), Arc::clone(client.shared())).boxed();

        let change = ready!(next.get_or_insert_with(begin).poll_unpin(cx));
        *next = None;
        Poll::Ready(change.and_then(|change| change.filter_map(|entry| convert(&entry))))
    }
}

impl<T> Drop for View<T> {
    fn drop(&mut self) {
        self.close();
    }
}

debug_fields!(View<T>, len(), is_complete());
