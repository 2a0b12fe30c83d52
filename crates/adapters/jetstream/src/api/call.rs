//! What the handlers of requests have in common.

use serde::Deserialize;
use serde_json::{Value, json};
use sinew_wire::stream::{ConsumerDetails, StreamDetails};

use crate::format::error::ApiError;
use crate::log::Log;
use crate::port::{PageEnd, Port};
use crate::shared::Shared;

pub(super) type Answer = Result<Value, ApiError>;

/// How often a creation is tried, while other clients create and remove the same name.
pub(super) const ATTEMPTS: usize = 8;

/// One request.
pub(super) struct Call<'a> {
    pub(super) shared: &'a Shared,
    pub(super) port: &'a Port,
    pub(super) log: &'a Log,
    pub(super) payload: &'a [u8],
}

impl Call<'_> {
    /// Returns the number of nodes, including those that are down.
    pub(super) fn check_replicas(&self, wanted: i64) -> Result<i64, ApiError> {
        match self.log.store.known_nodes() as i64 {
            nodes if wanted <= nodes => Ok(nodes),
            1 => Err(ApiError::new(500, 10_074, "replicas > 1 not supported in non-clustered mode")),
            nodes => Err(ApiError::new(500, 10_074, format!("num_replicas exceeds the {nodes} nodes"))),
        }
    }
}

pub(super) fn success() -> Value {
    json!({ "success": true })
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListRequest {
    pub(super) offset: usize,
    pub(super) subject: String,
}

/// One page of a list. It counts all rows, and keeps only its own.
pub(super) struct Listing {
    offset: usize,
    limit: usize,
    total: usize,
    rows: Vec<Value>,
}

impl Listing {
    pub(super) const fn new(offset: usize, names_only: bool) -> Self {
        Self { offset, limit: if names_only { 1_024 } else { 256 }, total: 0, rows: Vec::new() }
    }

    pub(super) const fn keeps_next(&self) -> bool {
        self.total >= self.offset && self.rows.len() < self.limit
    }

    pub(super) fn add(&mut self, row: impl FnOnce() -> Value) {
        if self.keeps_next() {
            self.rows.push(row());
        }
        self.total += 1;
    }

    /// Adds the consumers that the log has, as the first rows. It reads no further than this page goes.
    pub(super) async fn add_consumers(
        &mut self,
        call: &Call<'_>,
        stream: &StreamDetails,
        row: impl Fn(&ConsumerDetails) -> Value,
    ) -> Result<(), ApiError> {
        let previous = call.port.page_end.lock().take_if(|end| end.stream_id == stream.id && end.offset == self.offset);
        self.total = previous.as_ref().map_or(0, |end| end.offset);

        let mut next = Some(previous.map(|end| end.name).unwrap_or_default());
        while let Some(after) = next {
            let (consumers, more) = call.log.store.consumer_page(&stream.config.name, after).await?;
            for consumer in consumers {
                self.add(|| row(&consumer));
                if self.rows.len() == self.limit {
                    let end = PageEnd { stream_id: stream.id, offset: self.total, name: consumer.config.name };
                    *call.port.page_end.lock() = Some(Box::new(end));
                    self.total = self.total.max(stream.consumers as usize);
                    return Ok(());
                }
            }
            next = more;
        }
        Ok(())
    }

    pub(super) fn finish(self, field: &str) -> Value {
        json!({ "total": self.total, "offset": self.offset.min(self.total), "limit": self.limit, field: self.rows })
    }
}
