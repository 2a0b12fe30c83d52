//! What a procedure says about itself.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sinew_wire::ProviderHealth;

/// What a procedure takes and returns. Each part is a complete JSON Schema (2020-12), or `None` if it is not stated.
///
/// A provider [offers](crate::ServeBuilder::schema) it, and [`Client::describe`](crate::Client::describe) fetches it.
/// Calls are not checked against it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The argument.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub argument: Option<Value>,
    /// The result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
    /// An item of the caller's stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_item: Option<Value>,
    /// An item of the provider's stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_item: Option<Value>,
}

impl Schema {
    /// The most bytes that a schema may have as JSON.
    pub const MAX_BYTES: usize = 60 << 10;

    /// The schema of a procedure with the argument `A` and the result `R`. It needs the feature `schemars`.
    #[cfg(feature = "schemars")]
    pub fn of<A: schemars::JsonSchema, R: schemars::JsonSchema>() -> Self {
        let settings = schemars::generate::SchemaSettings::draft2020_12;
        Self {
            argument: Some(settings().for_deserialize().into_generator().into_root_schema_for::<A>().to_value()),
            result: Some(settings().for_serialize().into_generator().into_root_schema_for::<R>().to_value()),
            ..Self::default()
        }
    }

    /// Whether it is within [`Schema::MAX_BYTES`].
    pub fn fits(&self) -> bool {
        self.encoded_len() <= Self::MAX_BYTES
    }

    pub(crate) fn encoded_len(&self) -> usize {
        serde_json::to_vec(self).map_or(usize::MAX, |json| json.len())
    }
}

/// An instance's answer to [`Client::describe`](crate::Client::describe).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Description {
    /// What the procedure does: its [`about`](crate::ServeBuilder::about), or else the docstring of a Python handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The instance's [version](crate::ServeBuilder::version).
    #[serde(skip)]
    pub version: Option<String>,
    /// The name of the machine that it runs on. A browser has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The health that it has set.
    #[serde(with = "Health")]
    pub health: ProviderHealth,
    /// The schema that it offers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<Schema>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ProviderHealth", rename_all = "lowercase")]
enum Health {
    Good,
    Degraded,
    Down,
}

#[cfg(all(test, feature = "schemars"))]
mod tests {
    use super::*;

    #[test]
    fn a_schema_comes_from_the_types() {
        let Schema { argument, result, .. } = Schema::of::<Vec<bool>, String>();
        assert_eq!(argument.unwrap()["items"]["type"], "boolean");
        assert_eq!(result.unwrap()["type"], "string");
    }
}
