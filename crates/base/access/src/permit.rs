//! Handles through which the parts of a node see the current list.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use sinew_topic::Pattern;
use sinew_wire::stream::Rejection;
use sinew_wire::{OverQuota, PeerId, Quota};

use crate::admit::Access;
use crate::login::{Login, Origin};
use crate::meter::Meter;
use crate::needs::Target;
use crate::operation::Operation;
use crate::permissions::{Decision, Permissions, Reason};
use crate::rules::Verb;
use crate::text::Timestamp;

/// How many allowed patterns the text of a denial lists.
const SHOWN_PATTERNS: usize = 4;

/// The longest that a write waits for the quota `rate`. The SDK gives up after 10 s.
const MAX_PACING: Duration = Duration::from_secs(8);

/// An action that the list does not allow. The text names the line, and is meant for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

impl From<Denied> for sinew_wire::Refusal {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied.0)
    }
}

impl From<Denied> for Rejection {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied.0)
    }
}

/// Records the refusals of one client, including those that an open list does not enforce. Must not block.
pub trait DenialSink: fmt::Debug + Send + Sync {
    /// `subject` is a topic, a pattern or the name of a service.
    fn record(&self, permissions: &Arc<Permissions>, verb: Verb, subject: &str, decision: Decision<'_>);

    /// The client was refused or slowed at a quota.
    fn record_quota(&self, _permissions: &Arc<Permissions>, _over: OverQuota) {}
}

/// One client's current [`Permissions`]. Clones share them, so a change of the list reaches every holder.
///
/// For an unrestricted client, each check is one atomic load.
#[derive(Debug, Clone)]
pub struct Permit(Arc<PermitState>);

#[derive(Debug)]
struct PermitState {
    generation: AtomicU64,
    unrestricted: AtomicBool,
    permissions: ArcSwap<Permissions>,
    sink: Option<Box<dyn DenialSink>>,
    /// A copy of the quota `rate`, or 0, because every message asks for it.
    rate: AtomicU64,
    meter: OnceLock<Arc<Meter>>,
}

impl Permit {
    /// A permit that reports its refusals to `sink`.
    pub fn new(permissions: Arc<Permissions>, sink: Option<Box<dyn DenialSink>>) -> Self {
        let unrestricted = permissions.is_unrestricted().into();
        let rate = permissions.quota(Quota::Rate).unwrap_or(0).into();
        Self(Arc::new(PermitState {
            generation: 1.into(),
            unrestricted,
            permissions: permissions.into(),
            sink,
            rate,
            meter: OnceLock::new(),
        }))
    }

    /// Allows everything. For the node's own publishers and subscribers, never for a client.
    pub fn unrestricted() -> Self {
        let admitted = Access::unrestricted().admit(&Login::Anonymous, Origin::Owner, Timestamp::from_unix(0));
        Self::new(admitted.expect("unrestricted access admits everybody"), None)
    }

    /// Installs the result of a new admission. Calls must not overlap.
    pub fn replace(&self, permissions: Arc<Permissions>) {
        let unrestricted = permissions.is_unrestricted();
        self.0.rate.store(permissions.quota(Quota::Rate).unwrap_or(0), Ordering::Relaxed);
        self.0.permissions.store(permissions);
        self.0.unrestricted.store(unrestricted, Ordering::Release);
        self.0.generation.fetch_add(1, Ordering::Release);
    }

    /// Like [`replace`](Self::replace), but equivalent permissions keep the generation, so that nothing is checked
    /// again. Returns whether they differ.
    pub fn renew(&self, permissions: Arc<Permissions>) -> bool {
        let differs = !permissions.is_equivalent(&self.permissions());
        if differs {
            self.replace(permissions);
        } else {
            // The next list is applied to the claims of the new token.
            self.0.permissions.store(permissions);
        }
        differs
    }

    /// Starts at 1 and increases with each change. To cache a verdict, read this before the check.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// Whether no rules apply to the client at present.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.0.unrestricted.load(Ordering::Acquire)
    }

    /// The current permissions.
    pub fn permissions(&self) -> Arc<Permissions> {
        self.0.permissions.load_full()
    }

    /// [`Permissions::may`]. Records nothing, which suits filters and listings.
    #[inline]
    pub fn may(&self, verb: Verb, name: &str) -> bool {
        self.is_unrestricted() || self.0.permissions.load().may(verb, name)
    }

    /// Checks all that an operation [needs](Operation::needs), and records a refusal.
    pub fn authorize(&self, operation: Operation, target: Target<'_>) -> Result<(), Denied> {
        if self.is_unrestricted() {
            return Ok(());
        }

        let permissions = self.0.permissions.load();
        permissions
            .walk(operation, target, &mut |verb, subject, decision| self.enforce(&permissions, verb, subject, decision))
    }

    /// Fails if the login would hold a `total` beyond its quota, and records that.
    pub fn check_quota(&self, quota: Quota, total: impl FnOnce() -> u64) -> Result<(), OverQuota> {
        let allowed = self.0.permissions.load().quota(quota);
        quota.admit(allowed, total).inspect_err(|over| self.record_quota(*over))
    }

    /// Records that the client has met a quota.
    pub fn record_quota(&self, over: OverQuota) {
        if let Some(sink) = &self.0.sink {
            sink.record_quota(&self.0.permissions.load(), over);
        }
    }

    /// Counts the client's bytes together with those of its login's other connections. Call it before the first byte.
    pub fn share_meter(&self, meter: Arc<Meter>) {
        self.0.meter.get_or_init(|| meter);
    }

    /// The quota `rate`, in bytes a second.
    #[inline]
    pub fn rate(&self) -> Option<u64> {
        Some(self.0.rate.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    /// Counts bytes that the client has sent. Returns how long it has to wait before it may send more.
    pub fn charge(&self, bytes: usize, now: Instant) -> Duration {
        let Some(rate) = self.rate() else { return Duration::ZERO };

        let meter = self.0.meter.get_or_init(|| Arc::new(Meter::new(now)));
        meter.charge(bytes, rate, now);
        meter.debt(now)
    }

    /// Counts bytes, unless the client still has to wait. Records a refusal.
    #[inline]
    pub fn spend(&self, bytes: usize, now: Instant) -> Result<(), OverQuota> {
        let Some(allowed) = self.rate() else { return Ok(()) };
        if !self.charge(0, now).is_zero() {
            let over = OverQuota { quota: Quota::Rate, allowed };
            self.record_quota(over);
            return Err(over);
        }

        self.charge(bytes, now);
        Ok(())
    }

    /// Counts the bytes of a write, and returns how long it has to wait. Fails if that is more than 8 s. Records both.
    pub fn pace(&self, bytes: usize, now: Instant) -> Result<Duration, OverQuota> {
        let Some(allowed) = self.rate() else { return Ok(Duration::ZERO) };
        let over = OverQuota { quota: Quota::Rate, allowed };

        let wait = self.charge(0, now);
        if !wait.is_zero() {
            self.record_quota(over);
        }
        if wait > MAX_PACING {
            return Err(over);
        }

        self.charge(bytes, now);
        Ok(wait)
    }

    /// Checks an action on one topic or service, and records a refusal.
    #[inline]
    pub fn check(&self, verb: Verb, name: &str) -> Result<(), Denied> {
        if self.is_unrestricted() { Ok(()) } else { self.decide(verb, name, |current| current.check(verb, name)) }
    }

    /// Runs [`Permissions::check_subscription`], and records a refusal.
    pub fn check_subscription(&self, pattern: &Pattern, queue_group: bool) -> Result<(), Denied> {
        self.decide(Verb::Subscribe, pattern.as_str(), |current| current.check_subscription(pattern, queue_group))
    }

    /// Runs [`Permissions::check_reply`], and records a refusal.
    #[inline]
    pub fn check_reply(&self, verb: Verb, name: &str) -> Result<(), Denied> {
        if self.is_unrestricted() { Ok(()) } else { self.decide(verb, name, |current| current.check_reply(verb, name)) }
    }

    /// Runs [`Permissions::check_inbox`], and records a refusal.
    pub fn check_inbox(&self, pattern: &Pattern) -> Result<(), Denied> {
        self.decide(Verb::Subscribe, pattern.as_str(), |current| current.check_inbox(pattern))
    }

    /// Runs [`Permissions::check_denies`], and records a refusal.
    pub fn check_denies(&self, verb: Verb, pattern: &Pattern) -> Result<(), Denied> {
        self.decide(verb, pattern.as_str(), |current| current.check_denies(verb, pattern))
    }

    /// [`Permissions::is_enforced`].
    #[inline]
    pub fn is_enforced(&self) -> bool {
        !self.is_unrestricted() && self.0.permissions.load().is_enforced()
    }

    /// [`Permissions::needs_filter`].
    pub fn needs_filter(&self, pattern: &Pattern) -> bool {
        !self.is_unrestricted() && self.0.permissions.load().needs_filter(pattern)
    }

    #[inline(never)]
    fn decide(&self, verb: Verb, subject: &str, check: impl Fn(&Permissions) -> Decision<'_>) -> Result<(), Denied> {
        let permissions = self.0.permissions.load();
        self.enforce(&permissions, verb, subject, check(&permissions))
    }

    fn enforce(
        &self,
        permissions: &Arc<Permissions>,
        verb: Verb,
        subject: &str,
        decision: Decision<'_>,
    ) -> Result<(), Denied> {
        if let Some(sink) = self.0.sink.as_ref().filter(|_| decision.reason.is_refusal()) {
            sink.record(permissions, verb, subject, decision);
        }
        if decision.allowed { Ok(()) } else { Err(explain(permissions, verb, subject, decision.reason)) }
    }
}

fn explain(permissions: &Permissions, verb: Verb, subject: &str, reason: Reason<'_>) -> Denied {
    let client = permissions.name().map_or("this client", |name| name.as_str());
    let to = if matches!(verb, Verb::Publish | Verb::Subscribe) { " to" } else { "" };
    let mut text = format!("{client} may not {verb}{to} {subject}: {reason}");
    let allowed = permissions.allowed_texts(verb);
    if matches!(reason, Reason::NotAllowed(_)) && (1..=SHOWN_PATTERNS).contains(&allowed.len()) {
        text += &format!(" (allowed: {})", allowed.join(", "));
    }
    if matches!(reason, Reason::NotAllowed(_)) && subject.starts_with('$') && allowed.iter().any(|text| text == ">") {
        text += "; > does not match names that start with $";
    }
    Denied(text)
}

/// A node's current [`Access`]. Clones share it.
#[derive(Debug, Clone)]
pub struct SharedAccess(Arc<AccessState>);

#[derive(Debug)]
struct AccessState {
    generation: AtomicU64,
    has_revocations: AtomicBool,
    access: ArcSwap<Access>,
}

impl SharedAccess {
    /// Starts with `access`.
    pub fn new(access: Access) -> Self {
        let has_revocations = access.has_revocations().into();
        Self(Arc::new(AccessState { generation: 1.into(), has_revocations, access: ArcSwap::from_pointee(access) }))
    }

    /// For a node without access control.
    pub fn unrestricted() -> Self {
        Self::new(Access::unrestricted())
    }

    /// Installs a new state. Calls must not overlap.
    pub fn replace(&self, access: Access) {
        let has_revocations = access.has_revocations();
        self.0.access.store(Arc::new(access));
        self.0.has_revocations.store(has_revocations, Ordering::Release);
        self.0.generation.fetch_add(1, Ordering::Release);
    }

    /// The current state.
    pub fn load(&self) -> Arc<Access> {
        self.0.access.load_full()
    }

    /// Starts at 1 and increases with each change.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// [`Access::is_revoked`]. One atomic load while nothing is revoked.
    #[inline]
    pub fn is_revoked(&self, key: PeerId) -> bool {
        self.0.has_revocations.load(Ordering::Acquire) && self.0.access.load().is_revoked(key)
    }

    /// [`Access::may_retain`].
    pub fn may_retain(&self, publisher: PeerId, topic: &str) -> bool {
        self.0.access.load().may_retain(publisher, topic)
    }
}
