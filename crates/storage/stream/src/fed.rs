//! What a stream with sources or a transform keeps beyond other streams.
//!
//! Such a stream holds other topics than those that are published to it, its *subjects*. Its settings list the topics
//! that it holds, because readers need permissions for these.

use serde::{Deserialize, Serialize};
use sinew_topic::{Pattern, Transform};
use sinew_wire::stream::{Feed, MAX_SOURCES, Mapping, Rejection, Source};

use crate::incarnation::hash;

/// A part of the snapshot.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Fed {
    pub(crate) feed: Feed,
    pub(crate) subjects: Vec<String>,
    /// The batch and the offset of its declaration. A page that was read under another one is refused.
    pub(crate) version: (u64, u32),
    /// One for each source, and then those of removed sources, so that adding one again repeats nothing.
    pub(crate) bookmarks: Vec<Bookmark>,
    #[serde(skip)]
    pub(crate) routes: Routes,
}

/// How far a source has been copied. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    /// The hash of the source's origin and mappings.
    pub(crate) key: u64,
    /// The owner of the origin's tables, or 0 at first. Unlike its id, that outlasts a restore.
    pub(crate) origin: u64,
    /// The last number that is copied or passed.
    pub(crate) seq: u64,
    pub(crate) missed: u64,
    /// Why the next message cannot be stored.
    pub(crate) problem: Option<String>,
}

/// A [`Feed`] with its names parsed.
#[derive(Debug, Default)]
pub struct Routes {
    transform: Option<Transform>,
    /// One for each source.
    pub sources: Vec<Route>,
}

/// A [`Source`] with its names parsed.
#[derive(Debug)]
pub struct Route {
    /// See [`Source::mappings`].
    pub mappings: Vec<Transform>,
    /// See [`Source::allowed`].
    pub allowed: Vec<Pattern>,
}

fn parse_pattern(text: &str) -> Result<Pattern, Rejection> {
    Pattern::parse(text).map_err(|error| Rejection::Invalid(format!("invalid pattern: {error}")))
}

/// Parses any number of patterns, also none.
pub fn parse_all(texts: &[String]) -> Result<Vec<Pattern>, Rejection> {
    texts.iter().map(|text| parse_pattern(text)).collect()
}

fn parse_mapping(mapping: &Mapping) -> Result<Transform, Rejection> {
    Transform::new(parse_pattern(&mapping.from)?, &mapping.to)
        .map_err(|token| Rejection::Invalid(format!("invalid transform at {token:?}")))
}

impl Routes {
    /// Fails for an invalid name, or too many sources.
    pub fn parse(feed: &Feed) -> Result<Self, Rejection> {
        if feed.sources.len() > MAX_SOURCES {
            return Err(Rejection::Invalid(format!(
                "a stream can have {MAX_SOURCES} sources, not {}",
                feed.sources.len()
            )));
        }

        let mut sources = Vec::new();
        for source in &feed.sources {
            let mappings = source.mappings.iter().map(parse_mapping).collect::<Result<_, _>>()?;
            sources.push(Route { mappings, allowed: parse_all(&source.allowed)? });
        }
        Ok(Self { transform: feed.transform.as_ref().map(parse_mapping).transpose()?, sources })
    }

    /// What the stream's own transform makes of these topics, if it renames any.
    pub fn renamed(&self, topics: &Pattern) -> Option<Pattern> {
        self.transform.as_ref()?.image(topics)
    }

    /// The patterns under which the stream stores what a source takes of these topics.
    pub fn results(&self, source: &Route, topics: &Pattern) -> Vec<Pattern> {
        source
            .mappings
            .iter()
            .filter_map(|mapping| mapping.image(topics))
            .flat_map(|image| self.stored(image))
            .collect()
    }

    /// The patterns under which the stream stores these topics.
    pub(crate) fn stored(&self, topics: Pattern) -> impl Iterator<Item = Pattern> + use<> {
        let keeps_some = !self.transform.as_ref().is_some_and(|transform| transform.covers(topics.as_str()));
        self.renamed(&topics).into_iter().chain(keeps_some.then_some(topics))
    }

    /// The name under which the stream stores a topic.
    pub(crate) fn rename(&self, topic: &str) -> Result<String, Rejection> {
        match self.transform.as_ref().filter(|transform| transform.covers(topic)) {
            Some(transform) => transform.apply(topic).ok_or_else(invalid_result),
            None => Ok(topic.to_owned()),
        }
    }
}

pub(crate) fn invalid_result() -> Rejection {
    Rejection::Invalid("the transform gives no valid topic".to_owned())
}

impl Fed {
    /// Takes over the bookmarks of the stream's earlier declaration.
    pub(crate) fn resume(&mut self, mut earlier: Vec<Bookmark>) {
        for key in self.feed.sources.iter().map(key_of) {
            let known = earlier.iter().position(|bookmark| bookmark.key == key).map(|at| earlier.remove(at));
            self.bookmarks.push(Bookmark { key, problem: None, ..known.unwrap_or_default() });
        }

        earlier.truncate(MAX_SOURCES);
        self.bookmarks.extend(earlier.into_iter().map(|bookmark| Bookmark { problem: None, ..bookmark }));
    }
}

fn key_of(source: &Source) -> u64 {
    let mappings = source.mappings.iter().map(|Mapping { from, to }| hash(&format!("{from} {to}")));
    mappings.fold(hash(&source.origin), u64::wrapping_add)
}
