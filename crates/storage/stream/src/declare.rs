//! Gives a stream its sources and its transform, and keeps the list of the topics that it holds.

use std::collections::BTreeSet;

use sinew_topic::{ADVISORY_PREFIX, OBJECT_PREFIX, Pattern, covers, is_reserved, overlaps};
use sinew_wire::codec;
use sinew_wire::stream::{
    DEAD_LETTERS, Feed, MAX_PATTERNS, Rejection, Retention, StreamDefinition, StreamKind, check_name,
};

use crate::fed::{Fed, Routes, parse_all};
use crate::run::Location;
use crate::state::State;
use crate::stream::Stream;

/// The starts of the reserved topics that a stream with sources or a transform may hold.
pub const OPEN_PREFIXES: [&str; 3] = ["$kv.", OBJECT_PREFIX, ADVISORY_PREFIX];

const MAX_FEED_BYTES: usize = 128 << 10;

fn refuse<T>(problem: impl Into<String>) -> Result<T, Rejection> {
    Err(Rejection::Invalid(problem.into()))
}

impl State {
    pub(crate) fn declare(
        &mut self,
        mut definition: StreamDefinition,
        feed: Feed,
        at: Location,
    ) -> Result<(), Rejection> {
        let name = definition.config.name.clone();
        let old = self.named(&name).ok().filter(|_| definition.exists);
        if old.is_some_and(|old| old.copy.is_some()) {
            return refuse(format!("{name} is copied across the uplink, so it can have no sources or transform"));
        } else if feed.is_mirror && (feed.sources.len() != 1 || !definition.config.topics.is_empty()) {
            return refuse("a mirror has one source, and no topics of its own");
        }

        // It must fit into one record of the snapshot, with its bookmarks.
        if codec::encode(&feed).len() > MAX_FEED_BYTES {
            return refuse(format!("the sources and their patterns have over {MAX_FEED_BYTES} bytes"));
        }

        let routes = Routes::parse(&feed)?;
        self.check_origins(&definition.rules.alias, &feed)?;

        let subjects = std::mem::take(&mut definition.config.topics);
        let mut fed = Fed { feed, subjects, version: (at.batch, at.offset), bookmarks: Vec::new(), routes };
        definition.config.topics = self.held_topics(&fed, definition.config.kind, old)?;
        self.define(definition, Some(&fed.subjects))?;

        let id = self.named(&name)?.id;
        let (stream, common) = self.edit(id);
        if fed.feed.is_mirror {
            stream.undo_skip(common);
        }
        fed.resume(stream.fed.take().map(|earlier| earlier.bookmarks).unwrap_or_default());
        stream.fed = Some(Box::new(fed));
        self.reindex(id);
        Ok(())
    }

    /// The stream that NATS clients know by this name.
    pub(crate) fn aliased(&self, alias: &str) -> Option<&Stream> {
        let bucket = alias.strip_prefix("KV_");
        let is_it = |stream: &&Stream| match stream.rules() {
            Some(rules) => rules.alias == alias,
            None if stream.config.kind == StreamKind::Bucket => bucket == Some(&stream.config.name),
            None => stream.config.name == alias,
        };

        let with_name = |name: &str| self.named(name).ok().filter(is_it);
        bucket.and_then(with_name).or_else(|| with_name(alias)).or_else(|| with_name(&format!("JS_{alias}")))
    }

    /// A copy that has become the bucket `name`. It keeps the name `KV_name`, which its open readers use.
    pub(crate) fn former_copy(&self, name: &str) -> Option<&Stream> {
        if self.names.contains_key(name) {
            return None;
        }
        self.aliased(&format!("KV_{name}")).filter(|it| it.fed.is_some() && it.config.kind == StreamKind::Bucket)
    }

    /// Fails for a stream that cannot be copied.
    pub(crate) fn origin(&self, alias: &str) -> Result<&Stream, Rejection> {
        let origin = self.aliased(alias).ok_or_else(|| Rejection::NoSuchStream(alias.to_owned()))?;
        if origin.config.name == DEAD_LETTERS {
            refuse("dead letters cannot be the origin of a mirror or a source")
        } else if origin.config.kind == StreamKind::Queue || origin.retention() != Retention::Limits {
            // Its workers would remove messages before they are copied.
            refuse(format!(
                "{alias} has interest or workqueue retention, so it cannot be the origin of a mirror or a source"
            ))
        } else {
            Ok(origin)
        }
    }

    /// Fails if a stream copies this one, whose workers could then remove messages before they are copied.
    pub(crate) fn check_not_origin(&self, alias: &str) -> Result<(), Rejection> {
        match self.lookup.first_copy_of(alias).map(|id| &self.streams[&id]) {
            Some(copy) => refuse(format!(
                "{alias} is the origin of {}, so it cannot have interest or workqueue retention",
                copy.config.name
            )),
            None => Ok(()),
        }
    }

    fn check_origins(&self, alias: &str, feed: &Feed) -> Result<(), Rejection> {
        for source in &feed.sources {
            check_name(&source.origin)?;
            if self.aliased(&source.origin).is_some() {
                self.origin(&source.origin)?;
            }
        }

        let mut seen = BTreeSet::new();
        let mut open: Vec<_> = feed.sources.iter().collect();
        while let Some(source) = open.pop() {
            if source.origin == alias {
                return refuse("detected cycle");
            }
            if let Some(origin) = self.aliased(&source.origin).filter(|origin| seen.insert(origin.id)) {
                open.extend(origin.sources());
            }
        }
        Ok(())
    }

    /// The patterns of all that a stream has got as `old`, and can get from its origins as they are now.
    pub(crate) fn held_topics(
        &self,
        fed: &Fed,
        kind: StreamKind,
        old: Option<&Stream>,
    ) -> Result<Vec<String>, Rejection> {
        let routes = &fed.routes;
        let mut all = match old.filter(|old| old.index.messages > 0) {
            _ if kind == StreamKind::Bucket => parse_all(&fed.subjects)?,
            Some(old) => parse_all(&old.config.topics)?,
            None => Vec::new(),
        };
        for subject in parse_all(&fed.subjects)? {
            routes.stored(subject).try_for_each(|stored| include(&mut all, stored))?;
        }

        for (source, route) in fed.feed.sources.iter().zip(&routes.sources) {
            let Ok(origin) = self.origin(&source.origin) else { continue };
            let is_allowed = |topics: &Pattern| route.allowed.iter().any(|allowed| overlaps(allowed, topics));
            for topics in parse_all(&origin.config.topics)?.into_iter().filter(is_allowed) {
                routes.results(route, &topics).into_iter().try_for_each(|stored| include(&mut all, stored))?;
            }
        }

        // Readers name at least one pattern, also while no origin exists.
        if let Some(route) = routes.sources.first().filter(|_| all.is_empty()) {
            all.extend(route.allowed.iter().find_map(|allowed| routes.results(route, allowed).pop()));
        }

        let all: Vec<String> = all.iter().map(Pattern::to_string).collect();
        match kind {
            _ if all.is_empty() => refuse("the stream could hold no valid topic"),
            StreamKind::Bucket if all != fed.subjects => {
                refuse("a bucket holds only its own keys: give its sources subject_transforms that lead there")
            }
            _ => Ok(all),
        }
    }
}

/// Adds a pattern, unless another one covers it.
fn include(all: &mut Vec<Pattern>, new: Pattern) -> Result<(), Rejection> {
    check_holdable(new.as_str())?;
    if !all.iter().any(|known| covers(known, &new)) {
        all.retain(|known| !covers(&new, known));
        all.push(new);
    }

    if all.len() > MAX_PATTERNS {
        refuse(format!("the stream would hold over {MAX_PATTERNS} patterns"))
    } else {
        Ok(())
    }
}

pub(crate) fn check_holdable(name: &str) -> Result<(), Rejection> {
    let is_open = !is_reserved(name) || OPEN_PREFIXES.iter().any(|open| name.starts_with(open));
    if is_open { Ok(()) } else { refuse("topics that start with $ are reserved") }
}
