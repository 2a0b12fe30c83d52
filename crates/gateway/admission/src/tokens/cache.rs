//! Keeps the keys of one provider current. While it does not answer, the last ones stay.

use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use sinew_access::{Keys, Provider, Refusal};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

use super::fetch;
use super::jwt::{Key, Token};

/// How soon a withdrawn key stops to count.
const REFRESH: Duration = Duration::from_secs(300);
const RETRY: Duration = Duration::from_secs(10);

/// The least time between two fetches, however many tokens with unknown keys arrive.
const PAUSE: Duration = Duration::from_secs(2);

/// A provider that is starting may publish no key for a moment. Only after this time has it withdrawn them all.
const EMPTY_GRACE: Duration = Duration::from_secs(60);

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client waits for a fetch. The SDK gives up after 5 s.
const PATIENCE: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct KeyCache {
    pub(super) provider: Arc<Provider>,
    known: watch::Receiver<Known>,
    wanted: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

/// Lives for as long as the provider publishes a key, whatever else it says about that key.
#[derive(Debug)]
pub(super) struct Signer;

#[derive(Debug, Default)]
struct Known {
    keys: Vec<(Key, Arc<Signer>)>,
    /// When the last finished fetch began.
    asked: Option<Instant>,
    has_failed: bool,
    /// When the provider began to publish a set without keys.
    empty_since: Option<Instant>,
}

impl KeyCache {
    pub(super) fn start(provider: &Arc<Provider>) -> Arc<Self> {
        let (sender, known) = watch::channel(Known::default());
        let wanted = Arc::new(Notify::new());
        let task = tokio::spawn(refresh(Arc::clone(provider), sender, Arc::clone(&wanted)));
        Arc::new(Self { provider: Arc::clone(provider), known, wanted, _task: AbortOnDropHandle::new(task) })
    }

    pub(super) fn count(&self) -> usize {
        self.known.borrow().keys.len()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.known.borrow().has_failed
    }

    /// The key that has signed the token. It lives until the provider withdraws it, or this cache is dropped.
    pub(super) async fn signer(&self, token: &Token<'_>) -> Result<Weak<Signer>, Refusal> {
        let arrived = Instant::now();
        let is_fixed = matches!(self.provider.keys, Keys::Listed(_));
        let mut known = self.known.clone();

        // The provider may have a new key, so only a fetch that began after the token's arrival can refute it.
        let search = async {
            loop {
                let verdict = known.borrow_and_update().verdict(token, (!is_fixed).then_some(arrived));
                if let Some(verdict) = verdict {
                    return verdict;
                }

                self.wanted.notify_one();
                known.changed().await.map_err(|_| Refusal::IssuerUnavailable)?;
            }
        };
        timeout(PATIENCE, search).await.unwrap_or(Err(Refusal::IssuerUnavailable))
    }
}

impl Known {
    /// `None` if no key fits, and none was fetched after `since`.
    fn verdict(&self, token: &Token<'_>, since: Option<Instant>) -> Option<Result<Weak<Signer>, Refusal>> {
        match self.keys.iter().find(|(key, _)| key.has_signed(token)) {
            Some((_, signer)) => Some(Ok(Arc::downgrade(signer))),
            None if self.asked <= since => None,
            None if self.has_failed => Some(Err(Refusal::IssuerUnavailable)),
            None => Some(Err(Refusal::Token("is not signed by a key of its issuer"))),
        }
    }

    /// Takes a fetched set, unless it has only just become empty.
    fn take(&mut self, keys: Vec<Key>, asked: Instant) -> io::Result<()> {
        self.empty_since = keys.is_empty().then(|| self.empty_since.unwrap_or(asked));
        if !self.keys.is_empty() && self.empty_since.is_some_and(|since| asked < since + EMPTY_GRACE) {
            return Err(io::Error::other("its JWK Set has no key that this node can use"));
        }

        self.replace(keys);
        Ok(())
    }

    /// A key that stays keeps its [`Signer`], on which the connections of its tokens depend.
    fn replace(&mut self, keys: Vec<Key>) {
        let old = std::mem::take(&mut self.keys);
        for key in keys {
            let kept = old.iter().find(|(old, _)| old.is_same(&key)).map(|(_, signer)| Arc::clone(signer));
            self.keys.push((key, kept.unwrap_or_else(|| Arc::new(Signer))));
        }
    }
}

async fn refresh(provider: Arc<Provider>, known: watch::Sender<Known>, wanted: Arc<Notify>) {
    let issuer = provider.issuer.as_str();
    loop {
        let asked = Instant::now();
        let fetched = timeout(FETCH_TIMEOUT, fetch::keys(&provider)).await.unwrap_or_else(|late| Err(late.into()));

        known.send_modify(|known| {
            let taken = fetched.and_then(|keys| known.take(keys, asked));
            match &taken {
                Err(error) if !known.has_failed => {
                    warn!(target: crate::LOG_TARGET, issuer, %error, "cannot fetch the keys of an issuer")
                }
                Ok(()) if known.has_failed => info!(target: crate::LOG_TARGET, issuer, "the issuer answers again"),
                _ => {}
            }
            known.asked = Some(asked);
            known.has_failed = taken.is_err();
        });
        if matches!(provider.keys, Keys::Listed(_)) {
            return;
        }

        sleep(PAUSE).await;
        let pause = if known.borrow().has_failed { RETRY } else { REFRESH };
        let _due = timeout(pause, wanted.notified()).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_set_that_stays_empty_withdraws_the_keys() {
        let keys = || Vec::from_iter(Key::from_jwk(&json!({"kty": "OKP", "crv": "Ed25519", "x": "AAAA"})));
        let (mut known, start) = (Known::default(), Instant::now());
        known.take(keys(), start).unwrap();
        let signer = Arc::downgrade(&known.keys[0].1);

        assert!(known.take(Vec::new(), start).is_err());
        known.take(keys(), start + RETRY).unwrap();
        assert!(known.take(Vec::new(), start + EMPTY_GRACE).is_err());
        assert_eq!(signer.strong_count(), 1);

        known.take(Vec::new(), start + 2 * EMPTY_GRACE).unwrap();
        assert_eq!(signer.strong_count(), 0);
    }
}
