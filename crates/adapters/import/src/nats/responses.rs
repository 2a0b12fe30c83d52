//! Translates `allow_responses`.

use sinew_access::Replies;

use super::value::{Kind, Value};
use crate::place::Error;
use crate::plan::Plan;

/// nats-server also takes these for a limit of 0.
const DEFAULT: Replies = Replies { max: 1, seconds: 120 };

const UNLIMITED: u64 = u32::MAX as u64;

pub(super) fn read(value: Value, plan: &mut Plan) -> Result<Option<Replies>, Error> {
    let Kind::Map(mut block) = value.kind else { return Ok(value.flag()?.then_some(DEFAULT)) };
    let mut replies = DEFAULT;

    // A negative limit is none.
    if let Some((max, _)) = block.read("max max_msgs max_messages max_responses", Value::number)?
        && max != 0
    {
        replies.max = max.try_into().unwrap_or(UNLIMITED);
    }

    if let Some((text, at)) = block.read("expires expiration ttl", Value::text)? {
        let seconds = seconds(text.trim_start_matches(['-', '+']));
        let seconds = seconds.ok_or_else(|| at.error("expected a duration, such as \"90s\" or \"1m30s\""))?;
        replies.seconds = match seconds {
            0.0 => DEFAULT.seconds,
            _ if text.starts_with('-') => UNLIMITED,
            ..1.0 => return Err(at.error("the time for replies is at least \"1s\"")),
            _ => UNLIMITED.min(seconds as u64),
        };
        if seconds.fract() > 0.0 {
            plan.differs(&at, "the time for replies is rounded down to whole seconds");
        }
    }

    block.finish()?;
    Ok(Some(replies))
}

/// Reads a duration as Go writes it.
fn seconds(mut text: &str) -> Option<f64> {
    let mut nanoseconds = 0.0;
    while !matches!(text, "" | "0") {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
        let units = [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 6e10), ("h", 3.6e12)];
        let (_, factor) = units.into_iter().find(|(name, _)| *name == unit)?;

        nanoseconds += (number.parse::<f64>().ok()? * factor).round();
        text = rest;
    }
    Some(nanoseconds / 1e9)
}
