//! The headers `If-Match` and `If-None-Match`.

use axum::http::{HeaderMap, HeaderName, header};
use sinew_replica::serve::{Cursor, Incarnation};

#[derive(Debug)]
enum Tags {
    Any,
    Listed(Vec<Cursor>),
}

impl Tags {
    fn of(headers: &HeaderMap, name: &HeaderName) -> Option<Self> {
        let lists: Vec<_> = headers.get_all(name).iter().map(|list| String::from_utf8_lossy(list.as_bytes())).collect();
        let tags: Vec<_> = lists.iter().flat_map(|list| list.split(',')).map(str::trim).collect();

        // A proxy that compresses makes tags weak, and a shell removes their quotes.
        let listed = tags.iter().filter_map(|tag| tag.trim_start_matches("W/").trim_matches('"').parse().ok());
        (!tags.is_empty()).then(|| if tags.contains(&"*") { Self::Any } else { Self::Listed(listed.collect()) })
    }

    fn contain(&self, bucket: Incarnation, revision: u64) -> bool {
        match self {
            Self::Any => revision > 0,
            Self::Listed(tags) => tags.iter().any(|tag| revision_of(*tag, bucket) == Some(revision)),
        }
    }
}

/// The tag `0` stands for a key without a value, in any bucket.
fn revision_of(tag: Cursor, bucket: Incarnation) -> Option<u64> {
    if tag == Incarnation::default().at(0) { Some(0) } else { tag.seq_in(bucket) }
}

/// What a write has to know about its key.
#[derive(Debug)]
pub(super) enum Needs {
    Nothing,
    /// Only this revision will do. The log checks that, so the client needs no permission to read.
    Revision(u64),
    /// Several revisions will do, so the current one must be read.
    Current,
    /// No revision will do, because the tag is that of an earlier bucket.
    OtherBucket,
}

#[derive(Debug)]
pub(super) struct Conditions {
    wanted: Option<Tags>,
    unwanted: Option<Tags>,
}

impl Conditions {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { wanted: Tags::of(headers, &header::IF_MATCH), unwanted: Tags::of(headers, &header::IF_NONE_MATCH) }
    }

    /// Whether the client says that it has this revision.
    pub(super) fn is_known(&self, bucket: Incarnation, revision: u64) -> bool {
        self.unwanted.as_ref().is_some_and(|tags| tags.contain(bucket, revision))
    }

    pub(super) fn hold(&self, bucket: Incarnation, revision: u64) -> bool {
        self.wanted.as_ref().is_none_or(|tags| tags.contain(bucket, revision)) && !self.is_known(bucket, revision)
    }

    pub(super) fn needs(&self, bucket: Incarnation) -> Needs {
        match (&self.wanted, &self.unwanted) {
            (None, None) => Needs::Nothing,
            (None, Some(Tags::Any)) => Needs::Revision(0),
            (Some(Tags::Listed(tags)), None) if tags.len() == 1 => {
                revision_of(tags[0], bucket).map_or(Needs::OtherBucket, Needs::Revision)
            }
            _ => Needs::Current,
        }
    }
}
