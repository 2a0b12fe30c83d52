//! The request for stored messages.

use serde::Deserialize;

use super::error::ApiError;
use super::{json, names, time};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GetRequest {
    pub(crate) seq: u64,
    pub(crate) last_by_subj: String,
    pub(crate) next_by_subj: String,
    start_time: Option<String>,
    pub(crate) no_hdr: bool,
    pub(crate) batch: u64,
    pub(crate) max_bytes: u64,
    pub(crate) multi_last: Vec<String>,
    pub(crate) up_to_seq: u64,
    up_to_time: Option<String>,
}

impl GetRequest {
    /// `last_on` is the subject at the end of the request's own.
    pub(crate) fn parse(payload: &[u8], last_on: Option<&str>) -> Result<Self, ApiError> {
        let mut request: Self = json::parse(payload)?;
        let is_twice = last_on.is_some() && !request.last_by_subj.is_empty();
        request.last_by_subj = last_on.map_or(request.last_by_subj, str::to_owned);
        request.up_to_time.take_if(|end| end == time::NEVER);

        let has_next = !request.next_by_subj.is_empty();
        let has_many = !request.multi_last.is_empty();
        let goes_forward = request.seq > 0 || request.start_time.is_some() || has_next || has_many;
        let conflicts = [
            is_twice,
            goes_forward != request.last_by_subj.is_empty(),
            !goes_forward && request.batch > 0,
            has_next && has_many,
            request.seq > 0 && request.start_time.is_some(),
            request.up_to_seq > 0 && request.up_to_time.is_some(),
        ];
        if conflicts.contains(&true) { Err(ApiError::contradictory()) } else { Ok(request) }
    }

    /// Whether its answer is several messages, and a status that ends them.
    pub(crate) const fn is_batch(&self) -> bool {
        self.batch > 0 || !self.multi_last.is_empty()
    }

    pub(crate) fn start_ms(&self) -> Result<Option<u64>, ApiError> {
        date(self.start_time.as_deref(), "start_time")
    }

    pub(crate) fn up_to_ms(&self) -> Result<Option<u64>, ApiError> {
        date(self.up_to_time.as_deref(), "up_to_time")
    }
}

fn date(text: Option<&str>, field: &str) -> Result<Option<u64>, ApiError> {
    text.map(|text| time::parse(text).ok_or_else(|| ApiError::bad_request(field))).transpose()
}

/// Empty for the whole stream. `None` if the subject is invalid, and so matches nothing.
pub(crate) fn filter_of(subject: &str) -> Option<Vec<String>> {
    if matches!(subject, "" | ">") {
        Some(Vec::new())
    } else {
        Some(vec![names::pattern(subject).ok()?.as_str().to_owned()])
    }
}
