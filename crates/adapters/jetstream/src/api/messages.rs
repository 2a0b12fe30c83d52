//! Gets and removes stored messages.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;
use sinew_wire::stream::{Breach, Operation, Purge, Rejection, Scope, Start, StreamDetails, StreamKind, Which};

use super::batch;
use super::call::{Answer, Call, success};
use crate::catalog::Entry;
use crate::format::error::{ApiError, NO_MESSAGE, NO_STREAM};
use crate::format::get::{GetRequest, filter_of};
use crate::format::message::{Stored, UNREADABLE, status};
use crate::format::{json, time};
use crate::log::{Log, for_nats, scope, scope_in};
use crate::port::Inbox;

impl GetRequest {
    /// `scope` gives the stream's messages on some patterns.
    async fn find(&self, call: &Call<'_>, scope: impl Fn(Vec<String>) -> Scope) -> Result<Stored, ApiError> {
        let subject = if self.last_by_subj.is_empty() { &self.next_by_subj } else { &self.last_by_subj };
        let scope = scope(filter_of(subject).ok_or_else(ApiError::no_message)?);
        let found = match self.start_ms()? {
            _ if !self.last_by_subj.is_empty() => call.log.store.select(scope, Which::Last(u64::MAX)).await,
            // Boxed, so that the get of a key does not pay for their size.
            Some(date) => Box::pin(call.log.store.next(scope, Start::TimeMs(date))).await,
            None if subject.is_empty() => call.log.store.select(scope, Which::Numbers(vec![self.seq])).await,
            None => Box::pin(call.log.store.next(scope, Start::Seq(self.seq))).await,
        };
        match found? {
            Some(message) if message.has_arrays() => Err(Rejection::Invalid(UNREADABLE.to_owned()).into()),
            found => for_nats(found).next().ok_or_else(ApiError::no_message),
        }
    }
}

pub(super) async fn get(call: &Call<'_>, alias: &str) -> Answer {
    let (request, stream) = (GetRequest::parse(call.payload, None)?, call.log.stream(alias).await?);
    if request.is_batch() {
        return Err(ApiError::bad_request("batch and multi_last need a direct get"));
    }

    let found = request.find(call, |filter| scope_in(&stream, filter)).await?;
    let mut message = json!({ "subject": &*found.subject, "seq": found.seq, "time": time::text(found.time_ms) });
    let headers = if request.no_hdr { Bytes::new() } else { found.headers(stream.rules.is_some(), &[]) };
    for (field, bytes) in
        [("hdrs", &headers), ("data", &found.payload)].into_iter().filter(|(_, bytes)| !bytes.is_empty())
    {
        message[field] = STANDARD.encode(bytes).into();
    }
    Ok(json!({ "message": message }))
}

/// Returns the headers and the payload of the last reply.
pub(super) async fn get_directly(call: &Call<'_>, inbox: &Inbox, alias: &str, last_on: Option<&str>) -> (Bytes, Bytes) {
    let text = match GetRequest::parse(call.payload, last_on) {
        // Boxed, so that the get of a key does not pay for its size.
        Ok(request) if request.is_batch() => match Box::pin(batch::send(call, inbox, alias, &request)).await {
            Ok(end) => return (end, Bytes::new()),
            Err(error) => status_of(call.log, alias, &error),
        },
        Ok(request) => match find_directly(call, alias, &request).await {
            Ok((found, _)) if request.no_hdr => return (Bytes::new(), found.payload),
            Ok((found, has_rules)) => return (found.direct_headers(alias, has_rules, &[]), found.payload),
            Err(error) => status_of(call.log, alias, &error),
        },
        Err(_)
            if last_on.is_none()
                && json::object(call.payload).is_ok_and(|object| {
                    object
                        .iter()
                        .all(|(field, value)| matches!(field.as_str(), "batch" | "max_bytes") || json::is_zero(value))
                }) =>
        {
            "408 Empty Request".to_owned()
        }
        Err(ApiError { err_code: 10_025, .. }) => "408 Malformed Request".to_owned(),
        Err(error) if error == ApiError::contradictory() => "408 Bad Request".to_owned(),
        Err(error) => format!("408 Bad Request - {error}"),
    };
    (status(&text, &[]), Bytes::new())
}

fn status_of(log: &Log, alias: &str, error: &ApiError) -> String {
    match error.err_code {
        NO_MESSAGE => "404 Message Not Found".to_owned(),
        NO_STREAM => "503".to_owned(),
        _ => {
            log.refused(&format!("DIRECT.GET.{alias}"), error);
            format!("{} {error}", if error.code == 403 { 403 } else { 500 })
        }
    }
}

/// Also returns whether the stream has rules. The catalog saves asking for the stream, unless it is outdated.
async fn find_directly(call: &Call<'_>, alias: &str, request: &GetRequest) -> Result<(Stored, bool), ApiError> {
    let known = call.log.catalog.current().named(alias).filter(|known| known.row.allow_direct).cloned();
    // The catalog has the subjects of a stream, and only a bucket is sure to hold just these.
    let is_whole = |known: &Arc<Entry>| known.row.kind == StreamKind::Bucket;
    let has_filter =
        [&request.last_by_subj, &request.next_by_subj].iter().any(|subject| !matches!(subject.as_str(), "" | ">"));
    if let Some(known) = known.filter(|known| has_filter || is_whole(known)) {
        let held = if is_whole(&known) { &known.row.topics[..] } else { &[] };
        match request.find(call, |filter| scope(&known.row.name, known.row.id, held, filter)).await {
            Err(error) if error.is_not_found() => {}
            found => return Ok((found?, known.row.alias.is_some())),
        }
    }

    // Boxed, so that the usual get does not pay for its size.
    Box::pin(find_after_asking(call, alias, request)).await
}

async fn find_after_asking(call: &Call<'_>, alias: &str, request: &GetRequest) -> Result<(Stored, bool), ApiError> {
    let stream = call.log.stream(alias).await?;
    if stream.rules.as_ref().is_some_and(|rules| !rules.allow_direct) {
        return Err(ApiError::no_stream());
    }
    Ok((request.find(call, |filter| scope_in(&stream, filter)).await?, stream.rules.is_some()))
}

pub(super) async fn delete(call: &Call<'_>, alias: &str) -> Answer {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct DeleteRequest {
        seq: u64,
        #[serde(rename = "no_erase")]
        _no_erase: bool,
    }
    let (DeleteRequest { seq, .. }, stream) = (json::parse(call.payload)?, call.log.stream(alias).await?);
    let purge = Purge { scope: scope_in(&stream, Vec::new()), from: seq, through: seq, limit: 1 };
    match call.log.store.purge(Operation::Purge(purge)).await? {
        (0, _) if seq > stream.last.0 => Err(ApiError::new(500, 10_057, "stream store EOF")),
        (0, _) => Err(ApiError::new(500, 10_057, "no message found")),
        _ => Ok(success()),
    }
}

pub(super) async fn purge(call: &Call<'_>, alias: &str) -> Answer {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct PurgeRequest {
        filter: String,
        seq: u64,
        keep: u64,
    }
    let (PurgeRequest { filter, seq, keep }, stream) = (json::parse(call.payload)?, call.log.stream(alias).await?);
    let filter = filter_of(&filter).filter(|_| seq == 0 || keep == 0).ok_or_else(ApiError::contradictory)?;
    check_purge(&stream)?;
    let through = if seq == 0 { stream.last.0 } else { stream.last.0.min(seq - 1) };
    let mut purge = Purge { scope: scope_in(&stream, filter), from: 0, through, limit: u64::MAX };
    if keep > 0 {
        let (_, counts) = call.log.store.count(&mut call.log.store.scan_of(purge.scope.clone(), Start::First)).await?;
        purge.limit = counts.messages.saturating_sub(keep);
    }
    Ok(json!({ "success": true, "purged": purge_in_steps(call.log, &stream, purge).await? }))
}

/// Removes the messages on a pattern that are older than `seq`.
pub(super) async fn purge_before(log: &Log, alias: &str, pattern: String, seq: u64) -> Result<(), Rejection> {
    let stream = log.stream(alias).await?;
    let (scope, through) = (scope_in(&stream, vec![pattern]), seq.saturating_sub(1));
    purge_in_steps(log, &stream, Purge { scope, from: 0, through, limit: u64::MAX }).await.map(drop)
}

/// Returns the number of messages that it has removed.
async fn purge_in_steps(log: &Log, stream: &StreamDetails, mut purge: Purge) -> Result<u64, Rejection> {
    let is_rollup = purge.is_of_one_topic() && stream.rules.as_ref().is_some_and(|rules| rules.allow_rollup);
    let mut purged = 0;
    while purge.limit > 0 && purge.from < purge.through {
        let operation = if is_rollup { Operation::Clear(purge.clone()) } else { Operation::Purge(purge.clone()) };
        let (messages, next) = log.store.purge(operation).await?;
        (purged, purge.limit) = (purged + messages, purge.limit.saturating_sub(messages));
        // A step of one number would count as the deletion of a message.
        purge.from = next.map_or(u64::MAX, |next| next.min(purge.through - 1));
    }
    Ok(purged)
}

/// The log checks this too, but not if there is nothing to remove.
const fn check_purge(stream: &StreamDetails) -> Result<(), Breach> {
    match &stream.rules {
        Some(rules) if rules.sealed => Err(Breach::Sealed),
        Some(rules) if rules.deny_purge => Err(Breach::Purge),
        _ => Ok(()),
    }
}
