//! An object is brought over whole, with its description and its chunks, or not at all.

use std::collections::HashMap;

use anyhow::Result;
use serde_json::Value;
use sinew_client::Client;
use sinew_topic::OBJECT_PREFIX;

use super::source::Source;

/// What the realm's store has under an object's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Here {
    Nothing,
    Same,
}

#[derive(Default)]
pub(super) struct Objects {
    /// The topics of the descriptions and chunks that belong into the realm's store.
    pub(super) topics: HashMap<String, Here>,
    /// The names that have another content there, or were deleted.
    pub(super) conflicts: Vec<String>,
}

impl Objects {
    /// `None` unless the stream is an object store.
    pub(super) async fn read(client: &Client, source: &Source<'_>) -> Result<Option<Self>> {
        let Some(bucket) = source.name().strip_prefix("OBJ_") else { return Ok(None) };
        let pattern = format!("{OBJECT_PREFIX}{bucket}.M.>");
        if !source.stream.config.topics.contains(&pattern) {
            return Ok(None);
        }

        let mut objects = Self::default();
        let mut descriptions = source.messages(1, Some(pattern));
        while let Some(message) = descriptions.next().await? {
            let object: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
            let is_deleted = is_deletion(&object);

            let topic = message.label.topic;
            let here = match client.stream(source.name()).filter(&topic).last().await? {
                None if is_deleted => continue,
                Some(found) if is_deleted && is_deletion(&found.json().unwrap_or_default()) => continue,
                None => Here::Nothing,
                Some(found) if *found.payload() == message.payload => Here::Same,
                Some(found) if !is_deleted && has_same_content(&object, &found.json().unwrap_or_default()) => continue,
                Some(_) => {
                    objects.conflicts.push(object["name"].as_str().unwrap_or(&topic).to_owned());
                    continue;
                }
            };

            let chunks = format!("{OBJECT_PREFIX}{bucket}.C.{}", object["nuid"].as_str().unwrap_or_default());
            objects.topics.extend([(topic, here), (chunks, here)]);
        }
        Ok(Some(objects))
    }
}

fn is_deletion(object: &Value) -> bool {
    object["deleted"] == true
}

fn has_same_content(object: &Value, other: &Value) -> bool {
    other["deleted"] != true && object["digest"].as_str().is_some_and(|own| !own.is_empty() && other["digest"] == own)
}
