//! Finds the row of the table of permissions for each request, whatever its protocol.

use sinew_access::{Denied, Operation as Row, Permit, Target};
use sinew_stream::{Routes, parse_all, parse_patterns};
use sinew_topic::{Pattern, validate_topic};
use sinew_wire::stream::{
    ConsumerRef, DEAD_LETTERS, DEAD_PREFIX, Feed, Import, ImportedState, Operation, Purge, Put, Rejection, Request,
    Response, Rollup, Schedule, Scope, Start, StreamConfig, StreamDefinition, Verdict, Which, check_name,
};

/// Checks the requests of one client, and records its refusals. It also validates their names.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gate<'a> {
    pub(super) permit: &'a Permit,
    /// See [`Target::is_jetstream`].
    pub(super) is_jetstream: bool,
    /// Whether the errand will be [restricted](super::own_consumers::restricted) to the client's own consumers.
    pub(super) is_restricted: bool,
}

impl<'a> Gate<'a> {
    pub(super) const fn new(permit: &'a Permit) -> Self {
        Self { permit, is_jetstream: false, is_restricted: false }
    }

    /// Leaves it to the leader to check who owns a consumer.
    pub(super) const fn restricted(self) -> Self {
        Self { is_restricted: true, ..self }
    }

    /// Records it on the client's node if the leader has found that a consumer has another owner.
    pub(super) fn note_response(self, response: &Response, check: impl FnOnce(Self) -> Result<(), Rejection>) {
        if matches!(response, Response::NotExecuted(Rejection::Denied(_)))
            && self.permit.permissions().consumer_owners().next().is_some()
        {
            let _recorded = check(Self { is_restricted: false, ..self });
        }
    }

    pub(super) fn request(self, request: &Request) -> Result<(), Rejection> {
        match request {
            Request::Write(_, operation) => self.operation(operation),
            Request::Series(series) => series.parts().try_for_each(|(operation, _)| self.operation(operation)),
            Request::Fetch(fetch) | Request::FetchPages(fetch, _) => {
                self.on_topics(Row::Read, Target::stream(&fetch.stream), &fetch.topics)
            }
            Request::Select(scope, Which::Numbers(_)) => self.on_scope(Row::Get, scope),
            Request::Select(scope, Which::Last(_)) => self.on_scope(Row::Read, scope),
            Request::Topics(scope, _) => self.on_scope(Row::ListTopics, scope),
            Request::Latest(latest) => self.on_scope(Row::Read, &latest.scope),
            Request::Keys(scope, _) => self.on_scope(Row::Read, scope),
            Request::Scan(scan) => self.on_scope(Row::Read, &scan.scope),
            Request::Pull(pull) => self.on_consumer(Row::Consume, &pull.consumer),
            Request::Jobs(query) => {
                let row = if self.grants(Row::ListJobs, &query.consumer) { Row::ListJobs } else { Row::Consume };
                // Any replica answers it, without a look at the consumer's owner.
                Self { is_restricted: false, ..self }.on_consumer(row, &query.consumer)
            }
            Request::Get { topic, .. } => self.read(topic),
            // Publishers need the listings too, and they hold no messages. Their answers are filtered.
            Request::List(list)
            | Request::StreamDetails { list, .. }
            | Request::Copies(list)
            | Request::History(list) => list.name.as_deref().map_or(Ok(()), check_name),
            Request::Consumers { stream, .. } | Request::ConsumerDetails { stream, .. } => check_name(stream),
            Request::CopyHealth(stream) | Request::Replies(stream) => check_name(stream),
            Request::Schedules { stream, .. } | Request::OwnedSchedules { stream, .. } => check_name(stream),
            // `lookups::prepare` checks the number.
            Request::Prepare { stream, replicas, without }
                if without.is_empty() && (*replicas <= 1 || !self.allows(Row::Store, Target::REALM)) =>
            {
                self.on_stream(Row::Manage, stream)
            }
            // Replicas belong to the whole realm.
            Request::Prepare { .. } | Request::Store => Ok(self.check(Row::Store, Target::REALM)?),
            Request::Backup { .. } => Ok(self.check(Row::Backup, Target::REALM)?),
            // It is checked once the letter's topics are known.
            Request::Requeue { .. } | Request::Republish { .. } => Ok(()),
        }
    }

    /// A change of a stream or consumer must pass [`super::lookups`] as well.
    pub(super) fn operation(self, operation: &Operation) -> Result<(), Rejection> {
        match operation {
            Operation::Append(append) => self.store(&append.topic, None),
            Operation::Put(append, put) => self.store(&append.topic, Some(&**put)),
            Operation::Commit(transaction) => {
                transaction.check()?;
                transaction.parts.iter().try_for_each(|part| self.store(&part.append.topic, part.put.as_ref()))?;
                transaction.finishes.iter().try_for_each(|(consumer, _)| self.on_consumer(Row::Ack, consumer))
            }
            Operation::Create(config) => self.on_config(Row::Create, config),
            Operation::Update(config) => self.on_config(Row::Update, config),
            Operation::Define(definition) => self.define(definition),
            Operation::Declare(definition, feed) => self.declare(definition, feed),
            Operation::Remove(stream) => self.on_stream(Row::Remove, stream),
            Operation::SetCopy { stream, .. } => self.on_stream(Row::Copy, stream),
            Operation::SetReplies { stream, .. } => self.on_stream(Row::Update, stream),
            Operation::Import(import) => self.import(import),
            Operation::ImportState { stream, state, .. } => self.import_state(stream, state),
            Operation::Schedule { stream, name, schedule: None } => {
                check_name(name).or_else(|_| check_topic(name))?;
                self.on_stream(Row::Purge, stream)
            }
            Operation::Schedule { stream, schedule: Some(schedule), .. } => {
                self.on_stream(Row::Update, stream)?;
                self.schedule(schedule)
            }
            Operation::PutSchedule(append, change) => {
                self.put(&append.topic, &change.put)?;
                change.ends.iter().try_for_each(|topic| self.publish(topic))?;
                change.starts.iter().try_for_each(|schedule| self.schedule(schedule))
            }
            Operation::Clear(purge) if self.may_clear(purge) => Ok(()),
            Operation::Purge(purge) | Operation::Clear(purge) => self.purge(&purge.scope),
            Operation::Consume { start: Start::Last, .. } => Err(Rejection::consumer_from_last()),
            Operation::Consume { consumer, .. } => {
                let row = if self.grants(Row::AddConsumer, consumer) { Row::AddConsumer } else { Row::Consume };
                self.on_consumer(row, consumer)
            }
            Operation::DefineConsumer(consumer, definition) | Operation::Pause(consumer, definition, _) => {
                self.on_consumer(Row::AddConsumer, consumer)?;
                definition
                    .replaces
                    .iter()
                    .try_for_each(|old| self.on_topics(Row::AddConsumer, self.target_of(consumer), old))
            }
            Operation::Order(consumer, _) => self.on_consumer(Row::AddConsumer, consumer),
            Operation::Dismiss(consumer) => self.on_consumer(Row::Dismiss, consumer),
            Operation::RemoveConsumer { stream, name } => {
                check_name(name)?;
                check_name(stream)?;
                Ok(self.check(Row::RemoveConsumer, Target { consumer: name, ..Target::stream(stream) })?)
            }
            // It does not name the letter's topics, which the node checks for `Request::Requeue`.
            Operation::Requeue { .. } if self.permit.is_unrestricted() => Ok(()),
            Operation::Requeue { .. } => Err(Rejection::Denied("only nodes move dead letters".to_owned())),
            Operation::Ack { verdict: Verdict::Postpone(_), .. }
            | Operation::Fail { verdict: Verdict::Postpone(_), .. }
            | Operation::Report { verdict: Verdict::Postpone(_), .. } => {
                Err(Rejection::Invalid("only the leader postpones a job".to_owned()))
            }
            Operation::Ack { consumer, .. }
            | Operation::Fail { consumer, .. }
            | Operation::Renew { consumer, .. }
            | Operation::Report { consumer, .. }
            | Operation::Undo { consumer, .. }
            | Operation::Disconnect { consumer, .. }
            | Operation::Release { consumer, .. }
            | Operation::Return { consumer, .. } => self.on_consumer(Row::Ack, consumer),
        }
    }

    pub(super) fn publish(self, topic: &str) -> Result<(), Rejection> {
        check_topic(topic)?;
        Ok(self.check(Row::Publish, Target::name(topic))?)
    }

    pub(super) fn read(self, topic: &str) -> Result<(), Rejection> {
        check_topic(topic)?;
        if self.permit.is_unrestricted() {
            return Ok(());
        }
        self.on_topics(Row::Read, Target::name(topic), &[topic.to_owned()])
    }

    pub(super) fn on_consumer(self, row: Row, consumer: &ConsumerRef) -> Result<(), Rejection> {
        check_name(&consumer.stream)?;
        check_name(&consumer.name)?;
        self.on_topics(row, self.target_of(consumer), &consumer.topics)
    }

    /// Whether a closed list would allow it. Records nothing.
    pub(super) fn grants(self, row: Row, consumer: &ConsumerRef) -> bool {
        parse_patterns(&consumer.topics).is_ok_and(|topics| {
            let target = Target { topics: &topics, is_jetstream: self.is_jetstream, ..self.target_of(consumer) };
            self.permit.permissions().grants(row, target)
        })
    }

    /// Records nothing.
    pub(super) fn allows(self, row: Row, target: Target<'_>) -> bool {
        !self.permit.is_enforced()
            || self.permit.permissions().grants(row, Target { is_jetstream: self.is_jetstream, ..target })
    }

    pub(super) fn on_topics(self, row: Row, target: Target<'_>, topics: &[String]) -> Result<(), Rejection> {
        Ok(self.check(row, Target { topics: &parse_patterns(topics)?, ..target })?)
    }

    /// While the list is open the leader checks nothing, so each consumer is recorded as one that may be refused.
    fn target_of(self, consumer: &ConsumerRef) -> Target<'_> {
        let is_own = self.is_restricted && self.permit.is_enforced();
        Target { consumer: &consumer.name, is_own, ..Target::stream(&consumer.stream) }
    }

    fn on_scope(self, row: Row, scope: &Scope) -> Result<(), Rejection> {
        self.on_topics(row, Target::stream(&scope.stream), &scope.topics)
    }

    fn on_stream(self, row: Row, stream: &str) -> Result<(), Rejection> {
        check_name(stream)?;
        Ok(self.check(row, Target::stream(stream))?)
    }

    fn check(self, row: Row, target: Target<'_>) -> Result<(), Denied> {
        self.permit.authorize(row, Target { is_jetstream: self.is_jetstream, ..target })
    }

    fn store(self, topic: &str, put: Option<&Put>) -> Result<(), Rejection> {
        if topic.starts_with(DEAD_PREFIX) {
            return Err(Rejection::Denied("only consumers add dead letters".to_owned()));
        }
        put.map_or_else(|| self.publish(topic), |put| self.put(topic, put))
    }

    fn put(self, topic: &str, put: &Put) -> Result<(), Rejection> {
        self.publish(topic)?;
        if let Some((pattern, _)) = put.if_last_on.as_ref().filter(|(pattern, _)| pattern != topic) {
            self.on_topics(Row::Compare, Target::REALM, std::slice::from_ref(pattern))?;
        }
        match &put.rollup {
            Some(Rollup::Stream(stream)) => self.on_stream(Row::Manage, stream),
            _ => Ok(()),
        }
    }

    /// The log then stores messages for the client, so it must be allowed to do the same itself.
    fn schedule(self, schedule: &Schedule) -> Result<(), Rejection> {
        schedule.check()?;
        self.publish(&schedule.target)?;

        let Some(source) = &schedule.source else { return Ok(()) };
        // The request's own subject does not name the source, so the denies under `$JS.` are still to be checked.
        Self::new(self.permit).read(source)?;
        self.on_topics(Row::Compare, Target::REALM, std::slice::from_ref(source))
    }

    /// An import names the publishers and times of its messages, so it is for those who could also restore a backup.
    /// That of a server names no publishers, and only fills a stream that was made for it.
    fn import(self, import: &Import) -> Result<(), Rejection> {
        self.on_stream(if import.source == Import::SERVER { Row::Manage } else { Row::Import }, &import.stream)?;

        let Some(message) = &import.message else { return Ok(()) };
        let topic = &message.label.topic;
        match (message.label.source.as_deref(), topic.starts_with(DEAD_PREFIX)) {
            (None, false) => self.publish(topic),
            // A requeue publishes it there.
            (Some((original, 1..)), true) if validate_topic(topic).is_ok() => self.publish(original),
            _ => Err(Rejection::Invalid("the dead letter is malformed".to_owned())),
        }
    }

    fn import_state(self, stream: &str, state: &ImportedState) -> Result<(), Rejection> {
        self.on_stream(Row::Update, stream)?;

        let ImportedState::Schedule { name, seq, schedule } = state else { return Ok(()) };
        if *seq > 0 {
            // Each tick repeats that message on another topic.
            self.publish(name)?;
            self.read(name)?;
        }
        self.schedule(schedule)
    }

    /// NATS clients find a stream by its alias, so that name needs the permission too.
    fn define(self, StreamDefinition { config, rules, exists, .. }: &StreamDefinition) -> Result<(), Rejection> {
        self.on_config(if *exists { Row::Update } else { Row::Create }, config)?;

        let is_own = rules.alias == config.name || rules.alias.strip_prefix("KV_") == Some(&config.name);
        if is_own { Ok(()) } else { self.on_stream(Row::Manage, &rules.alias) }
    }

    /// The log then copies and renames messages for the client, so it must be allowed to do the same itself.
    fn declare(self, definition: &StreamDefinition, feed: &Feed) -> Result<(), Rejection> {
        self.define(definition)?;
        let routes = Routes::parse(feed)?;
        let fill = |topics: &[Pattern]| self.check(Row::Fill, Target { topics, ..Target::REALM });

        for subject in parse_all(&definition.config.topics)? {
            fill(routes.renamed(&subject).as_slice())?;
        }
        for (source, route) in feed.sources.iter().zip(&routes.sources) {
            check_name(&source.origin)?;
            // The request's own subject does not name the origin, so the denies under `$JS.` are still to be checked.
            Self::new(self.permit).check(Row::Source, origin_of(&source.origin, &route.allowed))?;
            route.allowed.iter().try_for_each(|topics| fill(&routes.results(route, topics)))?;
        }
        Ok(())
    }

    /// Whether a source may copy these topics, and store them as `results`. Records nothing.
    pub(super) fn may_source(self, origin: &str, topics: &Pattern, results: &[Pattern]) -> bool {
        self.allows(Row::Source, origin_of(origin, std::slice::from_ref(topics)))
            && self.allows(Row::Fill, Target { topics: results, ..Target::REALM })
    }

    fn on_config(self, row: Row, config: &StreamConfig) -> Result<(), Rejection> {
        let name = &config.name;
        self.on_stream(row, name)?;

        // The state accepts each of these only for its kind of stream.
        let own = [format!("$kv.{name}.>"), format!("$queue.{name}.>"), format!("{DEAD_PREFIX}>")];
        for topic in parse_all(&config.topics)?.iter().filter(|topic| !own.iter().any(|own| own == topic.as_str())) {
            let target = Target { topics: std::slice::from_ref(topic), ..Target::stream(name) };
            self.check(row, target).map_err(|Denied(reason)| {
                Rejection::Denied(format!("storing {topic} needs the permission to subscribe to all of it: {reason}"))
            })?;
        }
        Ok(())
    }

    fn may_clear(self, purge: &Purge) -> bool {
        let stream = Target::stream(&purge.scope.stream);
        purge.is_of_one_topic()
            && purge.scope.topics.iter().all(|name| self.allows(Row::Clear, Target { name, ..stream }))
    }

    /// Whoever may purge a stream may also remove its dead letters.
    fn purge(self, scope: &Scope) -> Result<(), Rejection> {
        parse_patterns(&scope.topics)?;
        if scope.stream != DEAD_LETTERS || !scope.filtered || self.allows(Row::Purge, Target::stream(DEAD_LETTERS)) {
            return self.on_stream(Row::Purge, &scope.stream);
        }

        scope.topics.iter().try_for_each(|pattern| {
            let source = pattern.strip_prefix(DEAD_PREFIX).and_then(|rest| rest.split('.').next());
            self.on_stream(Row::Purge, source.filter(|name| check_name(name).is_ok()).unwrap_or(DEAD_LETTERS))
        })
    }
}

fn check_topic(topic: &str) -> Result<(), Rejection> {
    validate_topic(topic).map(drop).map_err(|error| Rejection::Invalid(format!("invalid topic: {error}")))
}

/// A source names a bucket as NATS clients do.
fn origin_of<'a>(alias: &'a str, topics: &'a [Pattern]) -> Target<'a> {
    Target { topics, ..Target::stream(alias.strip_prefix("KV_").unwrap_or(alias)) }
}
