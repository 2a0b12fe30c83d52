//! Checks what an operation needs against a client's permissions.

use sinew_topic::Pattern;

use crate::operation::{Need, Operation};
use crate::permissions::{Decision, Extent, Permissions, Reason};
use crate::rules::Verb;
use crate::spelling;

/// The topics of streams, buckets, queues, dead letters and objects. A store's files also hold those of removed ones.
const STORED: [&str; 5] = [">", "$kv.>", "$queue.>", "$dead.>", "$O.>"];

/// What an [`Operation`] acts on. It looks only at the parts that it needs.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// One topic or service.
    pub name: &'a str,
    /// The topics that are received, read or stored.
    pub topics: &'a [Pattern],
    /// The stream, or `*` if it is not known.
    pub stream: &'a str,
    /// The consumer, or `*`.
    pub consumer: &'a str,
    /// Whether the request has come on a subject of JetStream, which was itself checked against the denies.
    pub is_jetstream: bool,
    /// Whether the consumer has one of the client's [owners](Permissions::consumer_owners). The caller must see to that.
    pub is_own: bool,
}

impl<'a> Target<'a> {
    /// Nothing in particular.
    pub const REALM: Self = Self::stream("*");

    /// A stream.
    pub const fn stream(stream: &'a str) -> Self {
        Self { name: "", topics: &[], stream, consumer: "*", is_jetstream: false, is_own: false }
    }

    /// A topic or service. The topic of a key also tells its bucket.
    pub fn name(name: &'a str) -> Self {
        let bucket = name.strip_prefix("$kv.").and_then(|rest| rest.split('.').next());
        Self { name, ..Self::stream(bucket.unwrap_or("*")) }
    }
}

/// Gets each check with its verb and subject. An error ends the checks.
type Visit<'a, E> = &'a mut dyn FnMut(Verb, &str, Decision<'_>) -> Result<(), E>;

impl Permissions {
    /// Whether a closed list would allow the operation. Records nothing.
    pub fn grants(&self, operation: Operation, target: Target<'_>) -> bool {
        self.walk(operation, target, &mut |_, _, decision| if decision.reason.is_refusal() { Err(()) } else { Ok(()) })
            .is_ok()
    }

    /// Whether the client may see a stored message on this topic.
    pub fn may_read(&self, topic: &str) -> bool {
        self.may(Verb::Read, topic) && self.unless_replaced(self.check(Verb::Subscribe, topic)).allowed
    }

    /// Whether a deny under `$JS.` keeps the client from reading this stream. It is for the reads that a node makes on
    /// its own in the client's name, which need no allow there even if the client's rules are explicit.
    pub fn is_denied_stream(&self, stream: &str) -> bool {
        let mut visit = |_, _: &str, decision: Decision<'_>| match decision.reason {
            Reason::Denied(..) => Err(()),
            _ => Ok(()),
        };
        self.has_jetstream_denies() && self.walk(Operation::Read, Target::stream(stream), &mut visit).is_err()
    }

    fn has_jetstream_denies(&self) -> bool {
        self.denied(Verb::Publish).any(|deny| deny.as_str().starts_with("$JS."))
    }

    /// Whether a consumer that the client may use may give it a message on this topic.
    pub fn may_take(&self, topic: &str) -> bool {
        match self.lists(Verb::Consume) {
            true => self.waive_allow(self.check(Verb::Subscribe, topic)).allowed,
            false => self.may_read(topic),
        }
    }

    /// Whether the client may use this consumer only because it may read its topics, although its line has `consume`.
    pub fn takes_as_reader(&self, stream: &str, consumer: &str) -> bool {
        self.consumer_owners().next().is_some()
            && matches!(self.check(Verb::Consume, &format!("{stream}.{consumer}")).reason, Reason::NotAllowed(_))
    }

    pub(crate) fn walk<E>(&self, operation: Operation, target: Target<'_>, visit: Visit<'_, E>) -> Result<(), E> {
        operation.needs().iter().try_for_each(|need| self.walk_need(*need, target, visit))?;

        let subjects = operation.jetstream_subjects();
        if target.is_jetstream || subjects.is_empty() || !(self.is_explicit() || self.has_jetstream_denies()) {
            return Ok(());
        }

        for alias in spelling::aliases(target.stream) {
            for subject in subjects {
                let pattern = spelling::jetstream_subject(subject, &alias, target.consumer);
                visit(Verb::Publish, pattern.as_str(), self.check_denies(Verb::Publish, &pattern))?;
            }
        }
        Ok(())
    }

    fn walk_need<E>(&self, need: Need, target: Target<'_>, visit: Visit<'_, E>) -> Result<(), E> {
        let mut one = |verb, name: &str| visit(verb, name, self.check(verb, name));
        let mut topics = target.topics.iter();
        match need {
            Need::Publish => one(Verb::Publish, target.name),
            Need::PublishAll => topics.try_for_each(|topic| {
                visit(Verb::Publish, topic.as_str(), self.check_pattern(Verb::Publish, topic, Extent::Whole))
            }),
            Need::PublishAllOrStore => {
                let lacks_store = self.check(Verb::Manage, "$store").reason.is_refusal();
                self.walk_need(if lacks_store { Need::PublishAll } else { Need::Store }, target, visit)
            }
            Need::Call => one(Verb::Call, target.name),
            Need::Serve => one(Verb::Serve, target.name),
            Need::Manage => one(Verb::Manage, target.stream),
            Need::Store => one(Verb::Manage, "$store"),
            Need::Backup => {
                let lacks_store = self.check(Verb::Manage, "$store").reason.is_refusal();
                one(Verb::Manage, if lacks_store { "$backup" } else { "$store" })
            }
            Need::Admin => one(Verb::Manage, "$admin"),
            Need::Subscribe => topics
                .try_for_each(|topic| visit(Verb::Subscribe, topic.as_str(), self.check_subscription(topic, false))),
            Need::Read(extent) => self.walk_read(target.topics, extent, visit),
            Need::ReadAll => {
                let usual = STORED.iter().map(|text| Pattern::parse(text).expect("the patterns are valid"));
                let denied = self.denied(Verb::Subscribe).chain(self.denied(Verb::Read));
                let all: Vec<_> = usual.chain(topics.cloned()).chain(denied.cloned()).collect();
                self.walk_read(&all, Extent::Whole, visit)
            }
            Need::Consume => {
                let name = format!("{}.{}", target.stream, target.consumer);
                let by_name = self.check(Verb::Consume, &name);
                let as_reader = !target.topics.is_empty()
                    && self.takes_as_reader(target.stream, target.consumer)
                    && (target.is_own || self.shares_consumer(target.stream, target.consumer, target.topics));
                let by_reading = as_reader || self.consumes_by_reading(target.topics);
                let is_waived = by_reading && self.lists(Verb::Consume);
                visit(Verb::Consume, &name, if is_waived { self.waive_allow(by_name) } else { by_name })?;

                // A worker may be given any message of its consumer, so no deny may overlap them.
                if by_reading {
                    return self.walk_read(target.topics, Extent::Whole, visit);
                }
                topics.try_for_each(|topic| {
                    visit(Verb::Subscribe, topic.as_str(), self.waive_allow(self.check_subscription(topic, true)))
                })
            }
        }
    }

    fn walk_read<E>(&self, topics: &[Pattern], extent: Extent, visit: Visit<'_, E>) -> Result<(), E> {
        let live = |topic: &Pattern| self.unless_replaced(self.check_pattern(Verb::Subscribe, topic, extent));
        let stored = |topic: &Pattern| self.check_pattern(Verb::Read, topic, extent);

        let is_enough = |topic: &&Pattern| {
            extent == Extent::Part && !live(topic).reason.is_refusal() && !stored(topic).reason.is_refusal()
        };
        for topic in topics.iter().find(is_enough).map_or(topics, std::slice::from_ref) {
            visit(Verb::Subscribe, topic.as_str(), live(topic))?;
            visit(Verb::Read, topic.as_str(), stored(topic))?;
        }
        Ok(())
    }

    /// `read` replaces the allows of `subscribe`, but not its denies.
    fn unless_replaced<'a>(&self, subscribe: Decision<'a>) -> Decision<'a> {
        if self.lists(Verb::Read) { self.waive_allow(subscribe) } else { subscribe }
    }
}
