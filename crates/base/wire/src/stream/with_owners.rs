//! Encodes a page of schedules together with their owners, for which the layout of `Response::Schedules` has no room.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::schedule::{ScheduleInfo, SchedulePage};

type Owners = Vec<(Option<String>, Option<String>)>;

/// A denial travels in the place of a revocation, after this text. No key or name has a space.
const DENIED: &str = "denied: ";

pub(super) fn serialize<S: Serializer>(page: &SchedulePage, serializer: S) -> Result<S::Ok, S::Error> {
    let cause = |it: &ScheduleInfo| it.revocation.clone().or_else(|| Some(format!("{DENIED}{}", it.denial.as_ref()?)));
    let owners: Vec<_> = page.schedules.iter().map(|schedule| (&schedule.owner, cause(schedule))).collect();
    (page, owners).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Box<SchedulePage>, D::Error> {
    let (mut page, owners) = <(Box<SchedulePage>, Owners)>::deserialize(input)?;
    if owners.len() != page.schedules.len() {
        return Err(D::Error::invalid_length(owners.len(), &"an owner for each schedule"));
    }

    for (schedule, (owner, cause)) in page.schedules.iter_mut().zip(owners) {
        schedule.owner = owner;
        schedule.owner_known = true;
        schedule.denial = cause.as_deref().and_then(|cause| cause.strip_prefix(DENIED)).map(str::to_owned);
        schedule.revocation = cause.filter(|_| schedule.denial.is_none());
    }
    Ok(page)
}
