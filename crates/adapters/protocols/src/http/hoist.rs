//! Moves a self-contained JSON Schema into the components of an OpenAPI document, where generators look for types.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

const COMPONENTS: &str = "#/components/schemas/";

/// The keywords whose values are schemas by name.
const MAPS: [&str; 5] = ["properties", "patternProperties", "dependentSchemas", "$defs", "definitions"];

/// The keywords whose values are data.
const DATA: [&str; 5] = ["const", "default", "enum", "example", "examples"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Argument,
    Result,
}

/// Adds the schema and its definitions under names that start with `name`. Returns a reference to the schema.
pub(super) fn hoist(schema: &Value, name: &str, role: Role, components: &mut Map<String, Value>) -> Value {
    let (mut root, root_name) = (schema.clone(), reserve(name, components));
    let mut moves = Moves { role, root: root_name.clone(), definitions: BTreeMap::new() };

    let mut parts = Vec::new();
    for keyword in ["$defs", "definitions"] {
        let Some(Value::Object(definitions)) = root.as_object_mut().and_then(|root| root.remove(keyword)) else {
            continue;
        };
        for (key, definition) in definitions {
            let name = reserve(&format!("{root_name}.{key}"), components);
            moves.definitions.insert((keyword.to_owned(), key), name.clone());
            parts.push((name, definition));
        }
    }

    for (name, mut part) in parts.into_iter().chain([(root_name.clone(), root)]) {
        moves.apply(&mut part);
        components.insert(name, part);
    }
    json!({ "$ref": format!("{COMPONENTS}{root_name}") })
}

/// Takes the first free name that resembles `wanted` and has only the characters that OpenAPI allows.
fn reserve(wanted: &str, components: &mut Map<String, Value>) -> String {
    let valid = wanted.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-', "_");
    let (mut name, mut number) = (valid.clone(), 1);
    while components.contains_key(&name) {
        number += 1;
        name = format!("{valid}-{number}");
    }

    components.insert(name.clone(), Value::Null);
    name
}

/// The new names of the parts of one schema.
struct Moves {
    role: Role,
    root: String,
    definitions: BTreeMap<(String, String), String>,
}

impl Moves {
    /// The depth is bounded by the JSON parser that has read the schema.
    fn apply(&self, schema: &mut Value) {
        let keywords = match schema {
            Value::Object(keywords) => keywords,
            Value::Array(schemas) => return schemas.iter_mut().for_each(|schema| self.apply(schema)),
            _ => return,
        };

        keywords.retain(|keyword, value| match keyword.as_str() {
            "$schema" | "$id" => false,
            // Generators name a class after its title, and drop all others with that title. A component's name is unique.
            "title" => false,
            // openapi-typescript takes a field with a default for one that is always present, and would demand it.
            "default" => self.role == Role::Result,
            "$ref" => self.redirect(value),
            "discriminator" => {
                if let Some(Value::Object(mapping)) = value.get_mut("mapping") {
                    mapping.retain(|_, target| self.redirect(target));
                }
                true
            }
            _ => true,
        });

        for (keyword, value) in keywords.iter_mut().filter(|(keyword, _)| !DATA.contains(&keyword.as_str())) {
            match value {
                Value::Object(named) if MAPS.contains(&keyword.as_str()) => {
                    named.values_mut().for_each(|schema| self.apply(schema));
                }
                other => self.apply(other),
            }
        }
    }

    /// Returns whether the reference may stay. One that leaves its schema would let a provider make the generator read
    /// any file or URL.
    fn redirect(&self, reference: &mut Value) -> bool {
        let target = reference.as_str().and_then(|text| self.target(text.strip_prefix('#')?));
        target.map(|target| *reference = format!("{COMPONENTS}{target}").into()).is_some()
    }

    fn target(&self, pointer: &str) -> Option<String> {
        let mut tokens = pointer.splitn(4, '/');
        tokens.next().filter(|start| start.is_empty())?;
        let Some(keyword @ ("$defs" | "definitions")) = tokens.next() else {
            return Some(format!("{}{pointer}", self.root));
        };

        let key = percent_decode_str(tokens.next()?).decode_utf8().ok()?.replace("~1", "/").replace("~0", "~");
        let name = self.definitions.get(&(keyword.to_owned(), key))?;
        Some(tokens.next().map_or_else(|| name.clone(), |rest| format!("{name}/{rest}")))
    }
}
