//! The state finds streams through an index. Its answers must be those of a scan of all streams, which 0.2.0 makes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sinew_stream::{Account, CODES_FORMAT, Item, Outcome, State};
use sinew_topic::{Pattern, overlaps};
use sinew_wire::stream::{
    CatalogRow, ConsumerDefinition, ConsumerRef, ConsumerRules, Feed, List, Mapping, Operation, Push, Rejection,
    Replies, Response, Retention, Schedule, Source, Start, StreamConfig, StreamDefinition, StreamDetails, StreamRules,
    Timing,
};
use sinew_wire::{Cause, Quota};

use crate::decoders::restarted;
use crate::size::size;
use crate::support::CLIENT;

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "q"];
const MAX_STREAMS: u64 = 3;
const MAX_STORED: u64 = 4_000;

fn pick(random: &mut StdRng, choices: &[&str]) -> String {
    choices[random.random_range(0..choices.len())].to_owned()
}

fn any_pattern(random: &mut StdRng) -> String {
    // The hyphen sorts before the dot, and the digit after it.
    let tokens = ["a", "a-", "a0", "b", "c", "*"];
    let mut pattern: Vec<_> = (0..random.random_range(1..4)).map(|_| pick(random, &tokens)).collect();
    pattern.extend(random.random_bool(0.2).then(|| ">".to_owned()));
    pattern.join(".")
}

fn any_operation(random: &mut StdRng, state: &State) -> Operation {
    let name = pick(random, &NAMES);
    let old = state.streams().find(|stream| stream.config.name == name);
    let topics: Vec<_> = (0..random.random_range(1..3)).map(|_| any_pattern(random)).collect();
    let mut config = if name == "q" { StreamConfig::queue("q") } else { StreamConfig::new(&name, topics) };
    config.keep_bytes = random.random_bool(0.9).then(|| random.random_range(1_000..2_000));

    let retention = if random.random_bool(0.3) { Retention::Interest } else { Retention::Limits };
    let alias = if random.random_bool(0.6) { name.clone() } else { pick(random, &NAMES) };
    let rules = StreamRules { alias, retention, no_ack: random.random_bool(0.2), ..StreamRules::default() };
    let exists = old.is_some() != random.random_bool(0.1);
    let definition = Box::new(StreamDefinition { config: config.clone(), rules, exists, next_seq: 0 });

    match (random.random_range(0..11), old) {
        (0 | 1, _) => Operation::Create(config),
        (2, _) => Operation::Update(config),
        (3 | 4, _) => Operation::Define(definition),
        (5, _) => {
            let mappings = vec![Mapping { from: ">".to_owned(), to: ">".to_owned() }];
            let origin = pick(random, &NAMES);
            let source = Source { origin, mappings, start: Start::First, allowed: vec![">".to_owned()] };
            let sources = random.random_bool(0.8).then_some(source).into_iter().collect();
            Operation::Declare(definition, Box::new(Feed { sources, ..Feed::default() }))
        }
        (6, _) => Operation::SetReplies { stream: name, replies: Replies::IfUnanswered },
        (7, _) => {
            let schedule = Schedule { first_ms: 2_000, ..Schedule::new(Timing::Every(1_000), "$queue.q.5".into()) };
            Operation::Schedule { stream: "q".into(), name, schedule: Some(schedule.into()) }
        }
        (8, Some(old)) if random.random_bool(0.7) => {
            let consumer =
                ConsumerRef { stream: name, stream_id: old.id, name: "pushes".to_owned(), topics: old.config.topics };
            let push = Some(Push { topic: "out".to_owned(), group: None });
            let definition = ConsumerDefinition {
                filtered: false,
                start: Start::First,
                ack_wait: std::time::Duration::from_secs(30),
                max_deliveries: 1,
                rules: ConsumerRules { push, ..ConsumerRules::default() },
                replaces: None,
            };
            Operation::DefineConsumer(consumer, Box::new(definition))
        }
        (8, _) => Operation::RemoveConsumer { stream: name, name: "pushes".to_owned() },
        _ => Operation::Remove(name),
    }
}

/// What the state does not show of its streams, by their names.
#[derive(Default)]
struct Model {
    logins: BTreeMap<String, String>,
    origins: BTreeMap<String, Vec<String>>,
    scheduled: BTreeSet<String>,
}

/// The streams with their subjects, in the order of their ids.
fn scan(state: &State) -> Vec<StreamDetails> {
    let Ok(Response::StreamDetails(mut streams, _)) = state.subjects(&List::default()) else { panic!("no list") };
    streams.sort_by_key(|stream| stream.id);
    streams
}

fn settings(operation: &Operation) -> Option<(&StreamConfig, bool)> {
    match operation {
        Operation::Create(config) => Some((config, false)),
        Operation::Update(config) => Some((config, true)),
        Operation::Define(new) | Operation::Declare(new, _) => Some((&new.config, new.exists)),
        _ => None,
    }
}

fn first_overlap(streams: &[StreamDetails], config: &StreamConfig) -> Option<Rejection> {
    let parse = |text: &str| Pattern::parse(text).unwrap();
    config.topics.iter().enumerate().find_map(|(at, pattern)| {
        let others = streams.iter().map(|other| &other.config).filter(|other| other.name != config.name);
        let mut all =
            others.map(|other| (&other.name, &other.topics[..])).chain([(&config.name, &config.topics[..at])]);
        all.find_map(|(name, taken)| {
            let taken = taken.iter().find(|taken| overlaps(&parse(taken), &parse(pattern)))?;
            Some(Rejection::overlap(pattern, taken, name))
        })
    })
}

impl Model {
    /// `None` if the login gains no stream. Otherwise the quota that refuses it, if any.
    fn gain(&self, streams: &[StreamDetails], operation: &Operation, login: &str) -> Option<Option<Quota>> {
        let (config, exists) = settings(operation)?;
        let reserved = |config: &StreamConfig| config.keep_bytes.unwrap_or(u64::MAX);
        let configs = || streams.iter().map(|stream| &stream.config);
        let old = configs().find(|old| old.name == config.name);
        if !old.map_or(!exists, |old| exists && reserved(config) > reserved(old)) {
            return None;
        }

        let is_own = |name: &String| *name != config.name && self.logins.get(name).is_some_and(|it| it == login);
        let own: Vec<_> = configs().filter(|other| is_own(&other.name)).map(reserved).collect();
        let stored = own.iter().copied().fold(reserved(config), u64::saturating_add);
        let too_many = (own.len() as u64 >= MAX_STREAMS).then_some(Quota::Streams);
        Some(too_many.or_else(|| (stored > MAX_STORED).then_some(Quota::Stored)))
    }

    /// The refusal for which the state has to know the other streams, with its kind.
    fn conflict(&self, streams: &[StreamDetails], operation: &Operation) -> Option<(&'static str, Rejection)> {
        if let Operation::Define(new) | Operation::Declare(new, _) = operation {
            let alias = &new.rules.alias;
            let is_copy = |name: &&String| self.origins.get(*name).is_some_and(|origins| origins.contains(alias));
            let copy = streams.iter().map(|stream| &stream.config.name).find(is_copy);
            if let Some(copy) = copy.filter(|_| new.rules.retention != Retention::Limits) {
                let text =
                    format!("{alias} is the origin of {copy}, so it cannot have interest or workqueue retention");
                return Some(("origin", Rejection::Invalid(text)));
            }

            let is_in_the_way = |other: &StreamDetails| match other.config.name == new.config.name {
                true => !new.exists,
                false => other.rules.as_ref().is_some_and(|rules| rules.alias == *alias),
            };
            if streams.iter().any(is_in_the_way) {
                return Some(("alias", Rejection::Conflict(format!("{alias} already exists"))));
            }
        }

        let (config, _) = settings(operation)?;
        let old = streams.iter().find(|old| old.config.name == config.name);
        // A stream that was declared keeps its subjects, and to create one that exists changes nothing.
        let keeps_subjects = match operation {
            Operation::Declare(..) => false,
            Operation::Create(_) => old.is_some(),
            _ => self.origins.contains_key(&config.name),
        };
        first_overlap(streams, config).filter(|_| !keeps_subjects).map(|overlap| ("overlap", overlap))
    }

    fn note(&mut self, operation: &Operation) {
        match operation {
            Operation::Declare(new, feed) => {
                let origins = feed.sources.iter().map(|source| source.origin.clone()).collect();
                self.origins.insert(new.config.name.clone(), origins);
            }
            Operation::Schedule { stream, .. } => _ = self.scheduled.insert(stream.clone()),
            Operation::Remove(name) => {
                self.logins.remove(name);
                self.origins.remove(name);
                self.scheduled.remove(name);
            }
            _ => {}
        }
    }
}

fn is_conflict(rejection: &Rejection) -> bool {
    let text = rejection.to_string();
    rejection.cause() == Some(Cause::Overlap) || text.ends_with("already exists") || text.contains("is the origin of")
}

/// Returns the kinds of answers that it has compared.
fn compare(seed: u64) -> BTreeSet<&'static str> {
    let (mut random, mut model, mut seen) = (StdRng::seed_from_u64(seed), Model::default(), BTreeSet::new());
    let mut catalog = BTreeMap::<String, Vec<CatalogRow>>::new();
    let mut state = State::default();
    state.switch_format(CODES_FORMAT);

    for number in 1..=300 {
        let (streams, operation) = (scan(&state), any_operation(&mut random, &state));
        let login = pick(&mut random, &["anna", "ben"]);
        let (gain, conflict) = (model.gain(&streams, &operation, &login), model.conflict(&streams, &operation));

        let (streams, stored) = (Some(MAX_STREAMS), Some(MAX_STORED));
        let account = Box::new(Account { login: login.clone(), streams, consumers: None, stored });
        let item = Item::Charged { client: CLIENT, sequence: None, operation: operation.clone(), account };
        let mut batch = BytesMut::new();
        item.encode(number, &[], &mut batch);
        let effects = state.apply(number, 1_000, &batch).unwrap();

        let context = format!("seed {seed}, {operation:?}");
        match &effects.outcomes[0].1 {
            Outcome::Response(Response::Rejected(rejection)) => {
                assert_eq!(rejection.quota().map(|over| over.quota), gain.flatten(), "{context}");
                seen.extend(gain.flatten().map(|_| "quota"));
                if is_conflict(rejection) && settings(&operation).is_some() {
                    assert_eq!(Some(rejection), conflict.as_ref().map(|(_, expected)| expected), "{context}");
                    seen.extend(conflict.map(|(kind, _)| kind));
                }
            }
            _ => {
                assert_eq!((gain.flatten(), conflict), (None, None), "{context}");
                let gained = settings(&operation).filter(|_| gain.is_some());
                model.logins.extend(gained.map(|(config, _)| (config.name.clone(), login)));
                model.note(&operation);
            }
        }

        let streams = scan(&state);
        let ids = |is_meant: &dyn Fn(&String) -> bool| -> Vec<u64> {
            streams.iter().filter(|stream| is_meant(&stream.config.name)).map(|stream| stream.id).collect()
        };
        let fed = ids(&|name| model.origins.get(name).is_some_and(|origins| !origins.is_empty()));
        assert_eq!(state.fed_streams(), fed, "{context}");
        assert_eq!(state.scheduled_streams(), ids(&|name| model.scheduled.contains(name)), "{context}");
        seen.extend(state.scheduled_streams().first().map(|_| "schedule"));

        // Whoever reads only the streams that a batch names has the whole catalog.
        catalog.extend(effects.redefined.iter().map(|name| (name.clone(), state.catalog_rows_of(name))));
        let followed: Vec<_> = streams.iter().flat_map(|stream| catalog[&stream.config.name].clone()).collect();
        assert_eq!(followed, state.catalog_rows().collect::<Vec<_>>(), "{context}");
        assert_eq!(catalog.values().filter(|rows| !rows.is_empty()).count(), streams.len(), "{context}");
        seen.extend(followed.iter().any(|row| matches!(row, CatalogRow::Push { .. })).then_some("push"));

        if random.random_bool(0.03) {
            state = restarted(&state, true);
        }
    }
    seen
}

#[test]
fn the_index_of_the_streams_answers_as_a_scan_does() {
    let seen: BTreeSet<_> = (0..size(10, 100)).flat_map(compare).collect();
    assert_eq!(seen, BTreeSet::from(["alias", "origin", "overlap", "push", "quota", "schedule"]));
}
