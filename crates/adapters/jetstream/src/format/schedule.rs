//! The headers by which a publish starts or ends a schedule.

use bytes::BytesMut;
use sinew_wire::stream::{BadSchedule, CatalogStream, Put, Rollup, Schedule, SchedulePut, Timing};
use sinew_wire::{Headers, encode_header};

use super::error::{ApiError, unsupported};
use super::{names, time};

const SCHEDULER: &str = "Nats-Scheduler";
const ROLLUP: &str = "Nats-Rollup";

fn text<'a>(headers: Headers<'a>, key: &str) -> Option<&'a str> {
    // No header takes the replacement, so bytes that are no text are refused and not ignored.
    headers.get(key).filter(|value| !value.is_empty()).map(|value| str::from_utf8(value).unwrap_or("*"))
}

/// The topic of a subject without wildcards, unless it is one of `others`.
fn topic_besides(subject: Option<&str>, others: &[&str]) -> Option<String> {
    let topic = names::pattern(subject?).ok()?.to_string();
    (sinew_topic::validate_topic(&topic).is_ok() && !others.contains(&topic.as_str())).then_some(topic)
}

/// `put` has what the other headers ask for.
pub(super) fn parse(
    topic: &str,
    headers: Headers<'_>,
    stream: &CatalogStream,
    put: &Put,
) -> Result<Option<Box<SchedulePut>>, ApiError> {
    let ends = match (text(headers, "Nats-Schedule-Next"), text(headers, SCHEDULER)) {
        (Some("purge"), subject) => Some(topic_besides(subject, &[topic]).ok_or(BadSchedule::Ended)?),
        // A program may pass a tick on with its headers.
        _ => None,
    };
    let starts = started_by(topic, headers, stream.has_max_age)?;
    if starts.is_none() && ends.is_none() {
        return Ok(None);
    }

    let mut put = put.clone();
    if starts.is_some() {
        put.rollup = Some(Rollup::Topic);
    }
    Ok(Some(Box::new(SchedulePut { put, starts, ends })))
}

/// The schedule that a message starts, if it has the headers for one.
pub fn started_by(topic: &str, headers: Headers<'_>, has_max_age: bool) -> Result<Option<Schedule>, ApiError> {
    text(headers, "Nats-Schedule").map(|when| schedule(topic, when, headers, has_max_age)).transpose()
}

/// For a message that a schedule has stored: the topic of that schedule, and whether it has ended with this.
pub fn tick_of(headers: Headers<'_>) -> Option<(String, bool)> {
    Some((names::topic(text(headers, SCHEDULER)?), text(headers, "Nats-Schedule-Next")? == "purge"))
}

fn schedule(topic: &str, when: &str, headers: Headers<'_>, has_max_age: bool) -> Result<Schedule, ApiError> {
    let zone = headers.get("Nats-Schedule-Time-Zone").map(|zone| String::from_utf8_lossy(zone).into_owned());
    let timing = timing(when, zone).ok_or(BadSchedule::Timing)?;
    let target = topic_besides(text(headers, "Nats-Schedule-Target"), &[topic]).ok_or(BadSchedule::Target)?;
    let mut schedule = Schedule::new(timing, target);

    if let source @ Some(_) = text(headers, "Nats-Schedule-Source") {
        schedule.source = Some(topic_besides(source, &[topic, &schedule.target]).ok_or(BadSchedule::Source)?);
    }

    let ttl = text(headers, "Nats-Schedule-TTL");
    schedule.ttl_ms = match ttl {
        Some("never") if has_max_age => {
            return Err(ApiError::invalid(10_003, unsupported("Nats-Schedule-TTL: never in a stream with max_age")));
        }
        None | Some("never") => 0,
        Some(ttl) => time::parse_ttl(ttl)
            .ok_or_else(|| ApiError::invalid(10_191, "message schedules invalid per-message TTL"))?,
    };

    let rollup = text(headers, "Nats-Schedule-Rollup");
    if [rollup, text(headers, ROLLUP)].into_iter().flatten().any(|rollup| rollup != "sub") {
        return Err(ApiError::invalid(10_192, "message schedules invalid rollup"));
    }
    schedule.rolls_up = rollup.is_some();

    let subject = names::subject(topic);
    let mut added = BytesMut::new();
    for (key, value) in [(SCHEDULER, Some(subject.as_str())), ("Nats-TTL", ttl), (ROLLUP, rollup)] {
        if let Some(value) = value {
            encode_header(key, value.as_bytes(), &mut added).map_err(ApiError::bad_request)?;
        }
    }
    Ok(Schedule { headers: added.to_vec(), ..schedule })
}

fn timing(when: &str, zone: Option<String>) -> Option<Timing> {
    match when.split_once(' ') {
        Some(("@at" | "@every", _)) if zone.is_some() => None,
        Some(("@at", date)) => time::parse(date).map(Timing::At),
        Some(("@every", interval)) => {
            humantime::parse_duration(interval).ok()?.as_millis().try_into().ok().map(Timing::Every)
        }
        // JetStream's patterns always start with the seconds.
        Some(_) if when.split_whitespace().count() != 6 => None,
        _ => Some(Timing::Cron { pattern: when.to_owned(), zone: zone.unwrap_or_else(|| "UTC".to_owned()) }),
    }
}

/// The headers of a schedule as it is stored, if they differ. A mirror learns from them that it replaces the last one.
pub(crate) fn stored_headers(change: &SchedulePut, headers: &[u8]) -> Option<BytesMut> {
    if change.starts.is_none() || Headers::decode(headers).ok()?.get(ROLLUP).is_some() {
        return None;
    }

    let mut headers = BytesMut::from(headers);
    encode_header(ROLLUP, b"sub", &mut headers).ok()?;
    Some(headers)
}
