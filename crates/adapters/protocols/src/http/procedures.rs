//! Extends the OpenAPI description with a path for each procedure of a realm.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Map, Value, json};

use super::hoist::{Role, hoist};
use super::openapi::DESCRIPTION;

const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// The parameters of `POST /req/{service}` that do not change the form of the result.
const PARAMETERS: [&str; 8] = ["timeout", "header", "version", "call-key", "priority", "idempotent", "hedged", "fresh"];

/// A procedure, as its providers describe it.
#[derive(Debug, Clone)]
pub struct DescribedProcedure {
    /// Its name.
    pub name: String,
    /// The sentence that says what it does, or an empty string.
    pub about: String,
    /// For each of its versions, an object with the JSON Schemas `argument`, `result` and `output_item`, as far as they are
    /// known.
    pub schemas: Vec<Value>,
}

/// The OpenAPI description of the HTTP API, with a typed `POST /req/NAME` for each procedure.
pub fn openapi_with(procedures: &[DescribedProcedure]) -> Value {
    let mut document = DESCRIPTION.clone();
    let mut components = document["components"]["schemas"].as_object().cloned().unwrap_or_default();
    for procedure in procedures {
        let path = format!("/req/{}", utf8_percent_encode(&procedure.name, IN_PATH));
        document["paths"][path] = json!({ "post": procedure.operation(&mut components) });
    }

    document["components"]["schemas"] = components.into();
    document
}

fn refer(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

impl DescribedProcedure {
    fn operation(&self, components: &mut Map<String, Value>) -> Value {
        let mut parameters = PARAMETERS.map(|name| refer("parameters", name)).to_vec();
        let is_streamed = self.schemas.iter().any(|schema| schema.get("output_item").is_some());
        if is_streamed {
            parameters.push(json!({ "name": "stream", "in": "query", "required": true, "schema": { "const": true } }));
            parameters.push(refer("parameters", "heartbeat"));
        }

        let error = refer("responses", "CallError");
        let untyped = if is_streamed { "Answer" } else { "Payload" };
        let mut operation = json!({
            "operationId": format!("call.{}", self.name),
            "summary": if self.about.is_empty() { &self.name } else { &self.about },
            "tags": [self.name.rsplit_once('.').map_or(self.name.as_str(), |(service, _)| service)],
            "parameters": parameters,
            "responses": { "200": refer("responses", untyped), "502": refer("responses", "Failed"), "4XX": error, "5XX": error },
        });

        match self.content("argument", Role::Argument, components) {
            Some(content) if content.is_empty() => {}
            Some(content) => operation["requestBody"] = json!({ "required": true, "content": content }),
            None => operation["requestBody"] = refer("requestBodies", "Payload"),
        }

        if is_streamed {
            // An item arrives as text inside a line of JSON, which OpenAPI 3.1 cannot describe.
            operation["x-sinew-item"] = self.content("output_item", Role::Result, components).into();
        } else if let Some(content) = self.content("result", Role::Result, components) {
            operation["responses"]["200"] = json!({ "description": "The result" });
            if !content.is_empty() {
                operation["responses"]["200"]["content"] = content.into();
            }
        }
        operation
    }

    /// The schema of one part by its media type. Empty for a part without a value, and `None` if its type is unknown.
    ///
    /// Text is described as a JSON string, which the node converts: generators cannot describe a union of text and JSON.
    ///
    /// A call may reach any version. So its argument must suit all versions, and its result may come from any.
    fn content(&self, part: &str, role: Role, components: &mut Map<String, Value>) -> Option<Map<String, Value>> {
        let mut distinct = Vec::new();
        for schema in &self.schemas {
            match schema.get(part) {
                None if role == Role::Result => return None,
                Some(schema) if !distinct.contains(&schema) => distinct.push(schema),
                _ => {}
            }
        }

        if distinct.is_empty() {
            return None;
        }
        if distinct.iter().all(|schema| schema["type"] == "null") {
            return Some(Map::new());
        }

        let name = format!("{}.{part}", self.name);
        let mut all: Vec<_> = distinct.into_iter().map(|schema| hoist(schema, &name, role, components)).collect();
        let schema = match (all.len(), role) {
            (1, _) => all.pop()?,
            (_, Role::Argument) => json!({ "allOf": all }),
            (_, Role::Result) => json!({ "anyOf": all }),
        };
        Some(Map::from_iter([("application/json".to_owned(), json!({ "schema": schema }))]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The document, and the operation of its procedure.
    fn described(name: &str, path: &str, schemas: Value) -> (Value, Value) {
        let schemas = schemas.as_array().expect("a list").clone();
        let document = openapi_with(&[DescribedProcedure { name: name.to_owned(), about: String::new(), schemas }]);
        for reference in document.to_string().split("\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(document.pointer(reference).is_some(), "{reference}");
        }

        let operation = document["paths"][path]["post"].clone();
        assert!(operation.is_object());
        (document, operation)
    }

    #[test]
    fn definitions_move_into_the_components_under_valid_names() {
        let argument = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "properties": {
                "default": { "$ref": "#/$defs/Page[Item]", "default": 1 },
                "next": { "$ref": "#" },
                "same": { "$ref": "#/properties/next" },
                "other": { "$ref": "#/$defs/Page_Item_" },
                "remote": { "$ref": "https://example.com/schema.json" },
            },
            "$defs": { "Page[Item]": { "type": "integer" }, "Page_Item_": { "type": "string" } },
        });
        let (document, _) = described("bücher.{a}", "/req/b%C3%BCcher.%7Ba%7D", json!([{ "argument": argument }]));

        let root = &document["components"]["schemas"]["b_cher._a_.argument"];
        let target = |field: &str| document.pointer(&root["properties"][field]["$ref"].as_str()?[1..]);
        assert_eq!(target("default"), Some(&json!({ "type": "integer" })));
        assert_eq!(target("other"), Some(&json!({ "type": "string" })));
        assert_eq!((target("next"), target("same")), (Some(root), Some(&root["properties"]["next"])));
        assert_eq!((&root["properties"]["remote"], root["properties"]["default"].get("default")), (&json!({}), None));
    }

    #[test]
    fn an_argument_must_suit_all_versions_and_a_result_may_come_from_any() {
        let version = |kind| json!({ "argument": { "type": kind }, "result": { "type": kind } });
        let (_, operation) =
            described("a", "/req/a", json!([version("number"), version("integer"), version("number")]));
        let count = |pointer: &str| operation.pointer(pointer)?.as_array().map(Vec::len);
        assert_eq!(count("/requestBody/content/application~1json/schema/allOf"), Some(2));
        assert_eq!(count("/responses/200/content/application~1json/schema/anyOf"), Some(2));

        let (_, operation) = described("a", "/req/a", json!([version("number"), {}]));
        assert!(operation["requestBody"]["content"]["application/json"].is_object());
        assert_eq!(operation["responses"]["200"], refer("responses", "Payload"));
    }

    #[test]
    fn text_is_json_but_nothing_and_streams_are_not() {
        let text = json!({ "type": "string", "contentMediaType": "text/plain" });
        let (_, operation) = described("a", "/req/a", json!([{ "argument": text, "result": { "type": "null" } }]));
        assert!(operation["requestBody"]["content"]["application/json"].is_object());
        assert_eq!(operation["responses"]["200"].get("content"), None);

        let (_, operation) = described("a", "/req/a", json!([{ "output_item": text }]));
        assert_eq!(operation["responses"]["200"], refer("responses", "Answer"));
        assert!(operation["parameters"].as_array().expect("a list").iter().any(|one| one["name"] == "stream"));
    }
}
