//! Encodes a page of schedules together with their owners, for which the layout of `Response::Schedules` has no room.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::schedule::SchedulePage;

type Owners = Vec<(Option<String>, Option<String>)>;

pub(super) fn serialize<S: Serializer>(page: &SchedulePage, serializer: S) -> Result<S::Ok, S::Error> {
    let owners: Vec<_> = page.schedules.iter().map(|schedule| (&schedule.owner, &schedule.revocation)).collect();
    (page, owners).serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Box<SchedulePage>, D::Error> {
    let (mut page, owners) = <(Box<SchedulePage>, Owners)>::deserialize(input)?;
    if owners.len() != page.schedules.len() {
        return Err(D::Error::invalid_length(owners.len(), &"an owner for each schedule"));
    }

    for (schedule, (owner, revocation)) in page.schedules.iter_mut().zip(owners) {
        schedule.owner = owner;
        schedule.owner_known = true;
        schedule.revocation = revocation;
    }
    Ok(page)
}
