//! The search for services by their descriptions: [`crate::Control::FindServices`].

use serde::{Deserialize, Serialize};

use crate::DecodeError;
use crate::label::check_service;
use crate::service::{check_metadata, fitting};

/// Maximum bytes of a question.
pub const MAX_QUESTION: usize = 512;

/// Maximum services in the result of a search.
pub const MAX_FOUND: usize = 20;

/// The highest fit on the wire.
pub const PERFECT_FIT: u16 = 10_000;

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRows {
    /// Nodes that have services and gave no valid answer in time.
    pub missing: u32,
    /// The best match first.
    pub rows: Vec<FoundRow>,
}

/// A service that matches a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundRow {
    /// The service.
    pub name: String,
    /// How well it matches, up to [`PERFECT_FIT`].
    pub fit: u16,
    /// Its providers in the realm.
    pub instances: u32,
    /// The metadata of one instance.
    pub metadata: Vec<(String, String)>,
}

impl FoundRows {
    /// Keeps as many rows as fit into one frame: three with the largest metadata.
    pub fn new(mut rows: Vec<FoundRow>, missing: u32) -> Self {
        rows.truncate(fitting(&rows));
        Self { missing, rows }
    }
}

impl FoundRow {
    /// The fit as a number from 0 to 1.
    pub fn fit(&self) -> f64 {
        f64::from(self.fit.min(PERFECT_FIT)) / f64::from(PERFECT_FIT)
    }

    /// Checks that there are at most `max` rows, and that their texts are within bounds and have no control characters.
    pub fn validate_all(rows: &[Self], max: usize) -> Result<(), DecodeError> {
        DecodeError::check_count("found services", rows.len(), max)?;
        rows.iter().try_for_each(|row| check_service(&row.name).and_then(|()| check_metadata(&row.metadata)))
    }
}

/// Checks the length of a question. It may contain any character, because it is never displayed.
pub const fn check_question(question: &str) -> Result<(), DecodeError> {
    match question.len() {
        ..=MAX_QUESTION => Ok(()),
        actual => Err(DecodeError::TooLong { field: "question", actual, allowed: MAX_QUESTION }),
    }
}
