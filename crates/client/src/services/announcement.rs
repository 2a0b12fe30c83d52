use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use sinew_search::{ABOUT, MAX_ABOUT};
use sinew_topic::validate_topic;
use sinew_wire::{Announce, DecodeError};

use crate::client::Client;
use crate::error::services::AnnounceError;
use crate::services::lease::{Lease, Offer};

/// A service to announce: [`Client::announce`].
///
/// ```
/// use std::time::Duration;
///
/// use sinew_client::Service;
///
/// let service = Service::new("images.resize").ttl(Duration::from_secs(20)).metadata("version", "2").metadata("gpu", "yes");
/// # let _ = service;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "does nothing until announced"]
pub struct Service {
    pub(crate) name: String,
    ttl: Duration,
    metadata: Vec<(String, String)>,
    about: Option<String>,
    shows_login: bool,
}

impl Service {
    /// The name must be a topic that does not start with `$`.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ttl: Duration::ZERO, metadata: Vec::new(), about: None, shows_login: false }
    }

    /// How long the node keeps the lease without a renewal, in whole milliseconds. By default a node grants 1 min and
    /// accepts 10 s to 1 h.
    ///
    /// It matters only if this process fails without the node noticing. When the connection ends, the service is
    /// withdrawn immediately.
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Adds a key and value that lookups return. At most 16 pairs and 4 KiB in total, without control characters.
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.push((key.into(), value.into()));
        self
    }

    /// Says in one sentence what the service does, so that [`Client::find`] finds it. At most 256 bytes. Line breaks
    /// become spaces. The sentence is stored as the metadata key `about`.
    pub fn about(mut self, sentence: impl AsRef<str>) -> Self {
        self.about =
            Some(sentence.as_ref().trim_start_matches('\u{feff}').split_whitespace().collect::<Vec<_>>().join(" "));
        self
    }

    /// Makes the node add this client's login to the instance in views of [presence](Client::presence). No client can
    /// forge that login. It has no effect on a procedure.
    pub const fn show_login(mut self) -> Self {
        self.shows_login = true;
        self
    }

    /// Replaces the pairs with this key.
    pub(crate) fn replacing(mut self, key: &str, value: String) -> Self {
        self.metadata.retain(|(other, _)| other != key);
        self.metadata(key, value)
    }

    pub(crate) fn check(mut self) -> Result<Announce, AnnounceError> {
        validate_topic(&self.name)?;
        if sinew_topic::is_reserved(&self.name) {
            return Err(AnnounceError::Reserved);
        }
        if let Some(about) = self.about {
            if about.len() > MAX_ABOUT {
                let too_long =
                    DecodeError::TooLong { field: "the description (about)", actual: about.len(), allowed: MAX_ABOUT };
                return Err(AnnounceError::Metadata(too_long));
            }
            self.metadata.retain(|(key, _)| key != ABOUT);
            self.metadata.push((ABOUT.to_owned(), about));
        }
        let ttl_ms = match u64::try_from(self.ttl.as_millis()) {
            // Round up, because 0 selects the default.
            Ok(0) if !self.ttl.is_zero() => 1,
            Ok(ms) => ms,
            Err(_) => u64::MAX,
        };
        let announce = Announce { lease: 0, name: self.name, ttl_ms, metadata: self.metadata };
        announce.validate().map_err(AnnounceError::Metadata)?;
        Ok(announce)
    }
}

impl From<&str> for Service {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for Service {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

impl Client {
    /// Announces a service, and keeps it announced until the returned guard is dropped.
    ///
    /// Waits for a connection and for the node's confirmation. The lease is renewed after a third of its time to live,
    /// and requested again after each reconnect.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::AnnounceError> {
    /// use sinew_client::Service;
    ///
    /// let announcement = client.announce(Service::new("images.resize").metadata("version", "2")).await?;
    /// // ... serve ...
    /// announcement.withdraw().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// The name or metadata is invalid, the node refused (the error names the limit), or the client is closed.
    pub async fn announce(&self, service: impl Into<Service> + Send) -> Result<Announcement, AnnounceError> {
        let service = service.into();
        let shows_login = service.shows_login;
        let (lease, answer) = self.shared().offer(Offer::Service(service.check()?, shows_login)).await?;
        // Created before the wait, so that cancellation withdraws the lease.
        let announcement = Announcement { lease, client: self.clone() };
        answer.await.unwrap_or(Err(AnnounceError::Closed))?;
        Ok(announcement)
    }
}

/// An announced service. It keeps the client connected. Dropping it withdraws the service.
#[must_use = "dropping it withdraws the service"]
pub struct Announcement {
    lease: Arc<Lease>,
    client: Client,
}

impl Announcement {
    /// Name of the service.
    pub fn name(&self) -> &str {
        self.lease.name()
    }

    /// Replaces the metadata, except for the [description](Service::about). Views of [presence](Client::presence) report
    /// an update, and no leave.
    ///
    /// Returns once the change is queued. While the client is disconnected, it keeps the change for the next connection.
    /// Each change is gossiped to the whole realm, so send fast changes, such as a cursor, on a topic. If the login has the
    /// quota `rate`, this first waits until the node has answered the previous change.
    ///
    /// Changes that wait are merged, and the one that was started last wins. Cancel safe, but a cancelled change still
    /// replaces an earlier one that waits.
    ///
    /// # Errors
    /// The metadata is invalid, or the lease has ended.
    pub async fn update<K: Into<String>, V: Into<String>>(
        &self,
        metadata: impl IntoIterator<Item = (K, V)> + Send,
    ) -> Result<(), AnnounceError> {
        let mut service = Service::new(self.name());
        service.metadata = metadata.into_iter().map(|(key, value)| (key.into(), value.into())).collect();

        if let Offer::Service(first, _) = &self.lease.offer
            && service.metadata.iter().all(|(key, _)| key != ABOUT)
        {
            service.metadata.extend(first.metadata.iter().find(|(key, _)| key == ABOUT).cloned());
        }
        self.client.shared().update(&self.lease, service.check()?.metadata).await
    }

    /// The time to live that the node last granted.
    pub fn ttl(&self) -> Duration {
        self.lease.ttl()
    }

    /// Whether the node holds the lease. This is `false` from a disconnect until the next node has confirmed it.
    pub fn is_announced(&self) -> bool {
        self.lease.is_active()
    }

    /// Why the lease has ended, or `None` while it is active or being restored.
    pub fn end_reason(&self) -> Option<AnnounceError> {
        self.lease.ended()
    }

    /// Waits until the lease has ended permanently: a node refused it after a reconnect, or the client is closed. A
    /// refusal because of a limit or a lost permission does not end it; the client retries periodically.
    ///
    /// Cancel safe.
    pub async fn ended(&self) -> AnnounceError {
        self.lease.wait_ended().await
    }

    /// Withdraws the service and waits for the node's confirmation. A lost connection counts as confirmation, since it
    /// ends the lease too. Waits for at most [`Builder::close_timeout`](crate::Builder::close_timeout).
    ///
    /// Dropping the future still withdraws the service.
    ///
    /// # Errors
    /// [`AnnounceError::Closed`]: the client was closed before the node had answered.
    pub async fn withdraw(self) -> Result<(), AnnounceError> {
        self.client.shared().withdraw_and_wait(&self.lease).await
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.client.shared().withdraw(&self.lease);
    }
}

impl fmt::Debug for Announcement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Announcement")
            .field("name", &self.name())
            .field("announced", &self.is_announced())
            .finish_non_exhaustive()
    }
}
