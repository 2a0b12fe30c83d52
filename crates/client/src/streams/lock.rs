//! Locks: keys with a time to live, which their holders renew by compare-and-set.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_wire::stream::Rejection;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::bucket::{Bucket, Put, WatchEvent};
use super::error::StreamError;
use crate::client::Client;
use crate::clock::deadline_in;

const MIN_TTL: Duration = Duration::from_secs(1);
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// Renewals in each time to live.
const RENEWALS: u32 = 6;

/// The pause after a request has failed.
const RETRY: Duration = Duration::from_millis(100);

/// A lock that is not yet taken. Created by [`Client::lock`].
///
/// Awaiting it waits until the lock is free, also through outages. Waiters get it in no particular order. It fails if the
/// name is no valid key, or the client may not read and write that key. Cancel safe.
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// let locking = client.lock("backup").ttl(Duration::from_secs(10));
/// let Some(lock) = locking.within(Duration::ZERO).await? else {
///     println!("another backup is running");
///     return Ok(());
/// };
/// // Make the backup.
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until awaited"]
pub struct Locking {
    client: Client,
    bucket: String,
    name: String,
    ttl: Duration,
}

impl Client {
    /// Takes the lock of this name when the result is awaited. It is a key in the bucket `locks`.
    #[doc(alias = "mutex", alias = "leader_election")]
    pub fn lock(&self, name: impl Into<String>) -> Locking {
        Locking { client: self.clone(), bucket: "locks".to_owned(), name: name.into(), ttl: Duration::from_secs(30) }
    }
}

impl Locking {
    /// Keeps the lock in another bucket, which is created if necessary.
    pub fn bucket(self, bucket: impl Into<String>) -> Self {
        Self { bucket: bucket.into(), ..self }
    }

    /// How long the lock outlasts a holder that has died: from 1 s to a day. Default 30 s.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Returns `None` if somebody else still has the lock after `wait`. With zero it tries once. Cancel safe.
    ///
    /// # Errors
    /// Those of awaiting it, or the store was unavailable at the last try.
    #[doc(alias = "try_lock")]
    pub async fn within(self, wait: Duration) -> Result<Option<Lock>, StreamError> {
        if !(MIN_TTL..=MAX_TTL).contains(&self.ttl) {
            return Err(Rejection::Invalid(format!("the ttl of a lock is from 1s to 24h, not {:?}", self.ttl)).into());
        }

        let (answer, answered) = oneshot::channel();
        let (sender, standing) = watch::channel(Ok(Instant::now()));
        let (signal, released) = oneshot::channel();
        let release = Release { cleanups: self.client.shared().cleanups.clone(), signal: Some(signal) };

        // A task does all the writing, so that it can clean up after a caller that was cancelled.
        let runtime = self.client.shared().clock.runtime().clone();
        let keeper = runtime.spawn(Claim::new(self, sender).run(deadline_in(wait), answer, released));

        let fence = answered.await.map_err(|_| StreamError::Closed)??;
        Ok(fence.map(|fence| Lock { fence, standing, keeper, release }))
    }
}

impl IntoFuture for Locking {
    type Output = Result<Lock, StreamError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let never_free = || Rejection::Conflict("the lock was not free for a year".to_owned()).into();
        Box::pin(async move { self.within(Duration::MAX).await?.ok_or_else(never_free) })
    }
}

/// Why a holder can no longer rely on its lock.
///
/// ```no_run
/// # use sinew_client::streams::{Lock, LockLost};
/// # async fn example(lock: Lock) {
/// match lock.lost().await {
///     LockLost::NotRenewed => eprintln!("stop now, before the lock expires"),
///     reason => eprintln!("the lock is lost: {reason}"),
/// }
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LockLost {
    /// No renewal was confirmed for two thirds of the time to live. The last third is for the holder to stop.
    #[error("it could not be renewed in time")]
    NotRenewed,
    /// Its key was deleted or overwritten, so another holder may have it already.
    #[error("its key was deleted or overwritten")]
    Taken,
    /// A renewal was refused, or the client is closed.
    #[error("{0}")]
    Refused(StreamError),
    /// The holder has released it.
    #[error("it was released")]
    Released,
}

/// Until when the holder may rely on the lock.
type Standing = Result<Instant, LockLost>;

/// A lock that renews itself. Dropping it releases it in the background, and [`Client::close`] waits for that.
///
/// ```no_run
/// # use sinew_client::{Client, streams::StreamError};
/// # async fn example(client: Client) -> Result<(), StreamError> {
/// # async fn migrate(_fence: u64) {}
/// let lock = client.lock("migration").await?;
/// tokio::select! {
///     () = migrate(lock.fence()) => {}
///     reason = lock.lost() => eprintln!("stopped, because {reason}"),
/// }
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    fence: u64,
    standing: watch::Receiver<Standing>,
    keeper: JoinHandle<Result<(), StreamError>>,
    release: Release,
}

/// Tells the task of a lock to release it. From that moment, closing the client waits for the task.
struct Release {
    cleanups: TaskTracker,
    signal: Option<oneshot::Sender<TaskTrackerToken>>,
}

impl Drop for Release {
    fn drop(&mut self) {
        if let Some(signal) = self.signal.take() {
            let _task_has_ended = signal.send(self.cleanups.token());
        }
    }
}

impl Lock {
    /// A number that is higher for each later holder, as long as the bucket exists. A paused process can act before it
    /// learns of a loss, so let what the lock protects refuse a number below the highest that it has seen.
    pub const fn fence(&self) -> u64 {
        self.fence
    }

    /// Fails if the lock is lost. It reads the clock, and asks no node.
    ///
    /// # Errors
    /// The reason why it is lost.
    pub fn check(&self) -> Result<(), LockLost> {
        let until = self.standing.borrow().clone()?;
        if Instant::now() < until { Ok(()) } else { Err(LockLost::NotRenewed) }
    }

    /// Waits until the lock is lost, which is final. Cancel safe.
    pub fn lost(&self) -> impl Future<Output = LockLost> + Send + use<> {
        let mut standing = self.standing.clone();
        async move {
            let lost = standing.wait_for(Result::is_err).await.ok().and_then(|standing| standing.clone().err());
            lost.unwrap_or(LockLost::Refused(StreamError::Closed))
        }
    }

    /// Frees the lock, unless somebody else has it by now.
    ///
    /// # Errors
    /// The store does not answer in time, or the client is closed or has lost its permission. The lock then expires by
    /// itself.
    pub async fn release(self) -> Result<(), StreamError> {
        drop(self.release);
        self.keeper.await.unwrap_or(Err(StreamError::Closed))
    }
}

/// The writes of one holder.
struct Claim {
    lock: Locking,
    bucket: Bucket,
    /// Unique, so that a write whose answer was lost is recognised.
    value: Bytes,
    /// That of its last confirmed write, or 0.
    revision: u64,
    /// Whether the key may have this claim's value.
    may_hold: bool,
    standing: watch::Sender<Standing>,
}

enum Written {
    Yes,
    /// The key has this other value.
    No(Option<Bytes>),
}

impl Claim {
    fn new(lock: Locking, standing: watch::Sender<Standing>) -> Self {
        let bucket = Bucket::existing(&lock.client, &lock.bucket);
        let value = format!("{} {:016x}", lock.client.peer_id(), rand::random::<u64>()).into();
        Self { lock, bucket, value, revision: 0, may_hold: false, standing }
    }

    async fn run(
        mut self,
        deadline: Instant,
        answer: oneshot::Sender<Result<Option<u64>, StreamError>>,
        mut released: oneshot::Receiver<TaskTrackerToken>,
    ) -> Result<(), StreamError> {
        let hold = async {
            let taken = self.take(deadline).await;
            let _cancelled = answer.send(taken.clone().map(|until| until.map(|_| self.revision)));
            Some(self.keep(taken.ok()??).await)
        };
        let (lost, cleanup) = tokio::select! {
            biased;
            cleanup = &mut released => (None, Some(cleanup)),
            lost = hold => (lost, None),
        };
        self.standing.send_modify(|standing| *standing = Err(lost.unwrap_or(LockLost::Released)));

        // After a loss the holder may still be stopping.
        let _cleanup = match cleanup {
            Some(cleanup) => cleanup,
            None => released.await,
        };
        if self.may_hold {
            self.write(|claim| claim.bucket.delete(&claim.lock.name)).await?;
        }
        Ok(())
    }

    /// Returns until when the lock can be relied on, or `None` if it is somebody else's at the deadline.
    async fn take(&mut self, deadline: Instant) -> Result<Option<Instant>, StreamError> {
        loop {
            let opened = self.lock.client.bucket(&self.lock.bucket).await;
            let until = self.reliable_until();
            let written = match opened {
                Ok(_) => self.write(Self::put).await,
                Err(error) => Err(error),
            };

            let is_last = Instant::now() >= deadline;
            match written {
                // An answer can be so late that there is no time left for a renewal.
                Ok(Written::Yes) if Instant::now() + self.period() < until => {
                    self.standing.send_modify(|standing| *standing = Ok(until));
                    return Ok(Some(until));
                }
                Ok(Written::Yes) if is_last => {
                    return Err(
                        Rejection::Unavailable("its answers take too long for the lock's ttl".to_owned()).into()
                    );
                }
                Ok(Written::Yes | Written::No(None)) => {}
                Ok(Written::No(_)) if is_last => return Ok(None),
                Ok(Written::No(Some(other))) => {
                    let _try_anyway = timeout_at(deadline.min(deadline_in(self.period())), self.changed(&other)).await;
                }
                Err(error) if is_passing(&error) && !is_last => sleep(RETRY).await,
                Err(error) => return Err(error),
            }
        }
    }

    async fn keep(&mut self, mut until: Instant) -> LockLost {
        loop {
            // One period after the last write was sent.
            let pause = self.period().saturating_sub(self.reliable_until() - until);
            let _renew_anyway = timeout(pause, self.changed(&self.value)).await;

            until = match timeout_at(until, self.renew()).await {
                // After a pause of the process, `Lock::check` may already have reported the loss.
                Ok(Ok(renewed)) if Instant::now() < until => renewed,
                Ok(Err(lost)) => return lost,
                _ => return LockLost::NotRenewed,
            };
            self.standing.send_modify(|standing| *standing = Ok(until));
        }
    }

    async fn renew(&mut self) -> Standing {
        loop {
            let until = self.reliable_until();
            match self.write(Self::put).await {
                Ok(Written::Yes) => return Ok(until),
                Ok(Written::No(_)) => return Err(LockLost::Taken),
                Err(error) if is_passing(&error) => sleep(RETRY).await,
                Err(error) => return Err(LockLost::Refused(error)),
            }
        }
    }

    fn period(&self) -> Duration {
        self.lock.ttl / RENEWALS
    }

    /// For a write that is sent now. The store starts the time to live later.
    fn reliable_until(&self) -> Instant {
        deadline_in(self.lock.ttl * 2 / 3)
    }

    fn put(&self) -> Put {
        self.bucket.put(&self.lock.name, &self.value).ttl(self.lock.ttl)
    }

    /// Changes the key unless somebody else has done so since this claim's last write.
    async fn write(&mut self, change: fn(&Self) -> Put) -> Result<Written, StreamError> {
        self.may_hold = true;
        loop {
            match change(self).if_revision(self.revision).await {
                Err(error) if error.current_revision().is_some() => {}
                written => {
                    self.revision = written?;
                    return Ok(Written::Yes);
                }
            }

            match self.bucket.get(&self.lock.name).await? {
                Some(entry) if entry.value == self.value => self.revision = entry.revision,
                other => {
                    self.revision = 0;
                    self.may_hold = false;
                    return Ok(Written::No(other.map(|entry| entry.value)));
                }
            }
        }
    }

    /// Waits until the key seems not to have this value. It only shortens a wait, so after an error it never returns.
    async fn changed(&self, value: &Bytes) {
        if let Ok(mut watch) = self.bucket.watch(&self.lock.name).await {
            let mut has_value = false;
            while let Ok(event) = watch.next().await {
                match event {
                    WatchEvent::Entry(entry) if !entry.deleted && entry.value == *value => has_value = true,
                    WatchEvent::Entry(_) => return,
                    WatchEvent::CaughtUp if !has_value => return,
                    _ => {}
                }
            }
        }
        std::future::pending().await
    }
}

const fn is_passing(error: &StreamError) -> bool {
    matches!(error, StreamError::Unknown(_) | StreamError::Rejected(Rejection::Unavailable(_)))
}

debug_fields!(Locking, bucket, name, ttl);
debug_fields!(Lock, fence);
