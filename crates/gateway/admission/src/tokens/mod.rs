//! Turns the tokens of identity providers into logins.

mod cache;
mod fetch;
mod jwt;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use sinew_access::{Claims, Login, Name, Refusal, SharedAccess, issued_login};
use tracing::info;

use self::cache::{KeyCache, Signer};
use self::jwt::Token;

/// How far the clock of an operator who signs a list may be ahead. `sinew` refuses to sign beyond it.
const OPERATOR_AHEAD: Duration = Duration::from_secs(3600);

/// Verifies tokens with the keys of the list's providers.
#[derive(Debug)]
pub struct Tokens {
    access: SharedAccess,
    caches: Mutex<Caches>,
}

/// One for each provider in the list.
#[derive(Debug, Default)]
struct Caches {
    generation: u64,
    by_name: Arc<BTreeMap<Name, Arc<KeyCache>>>,
}

/// How long a verified token counts.
#[derive(Debug)]
pub struct Validity {
    until: Instant,
    signer: Weak<Signer>,
}

impl Validity {
    /// The time until the token expires.
    pub fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Whether the token has expired, or its key is no longer known.
    pub fn is_over(&self, now: Instant) -> bool {
        self.until <= now || self.signer.strong_count() == 0
    }
}

/// A token that its issuer has signed.
#[derive(Debug)]
pub struct Verified {
    user: String,
    claims: String,
    /// How long it counts.
    pub validity: Validity,
}

impl Verified {
    /// The login of the token's user.
    pub fn login(&self) -> Login<'_> {
        Login::Issued(&self.user, Claims::new(&self.claims))
    }
}

impl Tokens {
    pub(crate) fn new(access: SharedAccess) -> Arc<Self> {
        Arc::new(Self { access, caches: Mutex::default() })
    }

    /// The login of a token's user. `None` if the secret is no JWT, or the list has no provider. Cancel safe.
    pub async fn verify(&self, secret: &str) -> Option<Result<Verified, Refusal>> {
        let caches = Some(self.caches()).filter(|caches| !caches.is_empty())?;
        let token = Token::parse(secret)?;

        let verdict = self.check(&token, &caches).await;
        if let Err(reason) = &verdict {
            let claim = |name: &str| format!("{:.200}", token.claims[name].to_string());
            info!(target: crate::LOG_TARGET, iss = %claim("iss"), aud = %claim("aud"), sub = %claim("sub"), %reason, "token refused");
        }
        Some(verdict)
    }

    async fn check(&self, token: &Token<'_>, caches: &BTreeMap<Name, Arc<KeyCache>>) -> Result<Verified, Refusal> {
        token.check_size()?;
        let claims = token.encode_claims()?;
        let (name, cache) = self.line_for(token, Claims::new(&claims), caches)?;
        token.algorithm()?;
        let until = Instant::now() + token.time_left(self.clock())?;
        let user = token.user(&cache.provider.claim)?;

        // Last, because it may ask the provider.
        let signer = cache.signer(token).await?;
        Ok(Verified { user: issued_login(name, user.as_bytes()), claims, validity: Validity { until, signer } })
    }

    /// The first line, by name, that admits such a token.
    fn line_for<'a>(
        &self,
        token: &Token<'_>,
        claims: Claims<'_>,
        caches: &'a BTreeMap<Name, Arc<KeyCache>>,
    ) -> Result<(&'a Name, &'a Arc<KeyCache>), Refusal> {
        let mut lines = caches.iter().filter(|(_, cache)| token.claims["iss"] == cache.provider.issuer).peekable();
        lines.peek().ok_or(Refusal::UNKNOWN_ISSUER)?;

        let mut lines = lines.filter(|(_, cache)| token.is_for(&cache.provider)).peekable();
        let mismatch = Refusal::Token(match token.claims["aud"].is_null() {
            true => "is for another audience; it has no aud, so its line needs audience_claim",
            false => "is for another audience",
        });
        let first = *lines.peek().ok_or(mismatch)?;

        // If none fits, the admission refuses the token. By then its signature is checked, so nobody can probe the
        // conditions with a forged one.
        let access = self.access.load();
        let issuers = || access.signed().into_iter().flat_map(|signed| signed.list().issuers());
        let admitting = lines.find(|(name, _)| issuers().any(|(_, its, line)| its == *name && line.admits(claims)));
        Ok(admitting.unwrap_or(first))
    }

    /// A clock that is far behind must not revive old tokens, so the list's date sets a floor.
    fn clock(&self) -> Duration {
        let signed_at = self.access.load().signed().map_or(0, |signed| signed.head().note().at.unix());
        SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .max(Duration::from_secs(signed_at).saturating_sub(OPERATOR_AHEAD))
    }

    /// Fetches a new provider's keys before its first user comes, and drops those of a changed line.
    pub fn follow_list(&self) {
        self.caches();
    }

    /// The keys of all providers.
    pub fn keys(&self) -> usize {
        self.caches.lock().by_name.values().map(|cache| cache.count()).sum()
    }

    /// The providers whose last fetch has failed.
    pub fn unreachable(&self) -> usize {
        self.caches.lock().by_name.values().filter(|cache| cache.has_failed()).count()
    }

    /// The lines that admit nobody, because the node has no key of their provider.
    pub fn without_keys(&self) -> Vec<Name> {
        self.caches
            .lock()
            .by_name
            .iter()
            .filter(|(_, cache)| cache.count() == 0)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// The lines that admit all customers of a shared issuer.
    pub fn without_condition(&self) -> Vec<Name> {
        let access = self.access.load();
        let lines = access.signed().into_iter().flat_map(|signed| signed.list().issuers());
        lines.filter(|(_, _, line)| line.lacks_condition().is_some()).map(|(_, name, _)| name.clone()).collect()
    }

    /// Brings the caches in line with the current list.
    fn caches(&self) -> Arc<BTreeMap<Name, Arc<KeyCache>>> {
        let mut caches = self.caches.lock();
        let generation = self.access.generation();
        if caches.generation != generation {
            let access = self.access.load();
            let issuers = access.signed().into_iter().flat_map(|signed| signed.list().issuers());
            let current = issuers.filter_map(|(_, name, issuer)| {
                let provider = issuer.provider.as_ref()?;
                let unchanged = caches.by_name.get(name).filter(|cache| cache.provider == *provider);
                Some((name.clone(), unchanged.map_or_else(|| KeyCache::start(provider), Arc::clone)))
            });
            let by_name = Arc::new(current.collect());
            *caches = Caches { generation, by_name };
        }
        Arc::clone(&caches.by_name)
    }
}
