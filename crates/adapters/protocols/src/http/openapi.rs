//! `GET /openapi.json`: the routes, with the parameters and responses that `openapi.json` describes.

use std::sync::LazyLock;

use serde_json::{Value, json};

use super::routes::{Action, ROUTES, Route, StoreAction};

pub(super) static DESCRIPTION: LazyLock<Value> = LazyLock::new(|| {
    let mut all: Value = serde_json::from_str(include_str!("openapi.json")).expect("a test parses the file");
    all["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    for route in ROUTES {
        all["paths"][route.path][route.method.to_ascii_lowercase()] = operation(route);
    }
    all
});

fn operation(route: &Route) -> Value {
    use Action::{CreateTicket, Publish, Request, Store, Subscribe, Watch};
    use StoreAction::{CreateStream, DeleteKey, GetKey, Push, PutKey, Take};

    let refer = |kind: &str, name: &str| json!({ "$ref": format!("#/components/{kind}/{name}") });
    let in_path = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let headers: &[&str] = match route.action {
        Subscribe | Watch => &["Last-Event-ID"],
        Store(GetKey) => &["If-None-Match"],
        Store(PutKey | DeleteKey) => &["If-Match", "If-None-Match"],
        _ => &[],
    };
    let parameters = in_path.map(|name| refer("parameters", &format!("path-{name}")));
    let others = route.parameters.split_whitespace().chain(headers.iter().copied());
    // These names have another meaning on other paths.
    let is_call = route.action == Request;
    let component = |name: &str| match name {
        "key" | "stream" if is_call => format!("call-{name}"),
        "kind" if route.action == Action::ListServices => "service-kind".to_owned(),
        _ => name.to_owned(),
    };
    let action = format!("{:?}", route.action);
    let error = refer("responses", if is_call { "CallError" } else { "Error" });
    let mut operation = json!({
        "operationId": action.trim_start_matches("Store(").trim_end_matches(')'),
        "summary": route.summary,
        "parameters": parameters.chain(others.map(|name| refer("parameters", &component(name)))).collect::<Value>(),
        "responses": { "4XX": error, "5XX": error },
    });
    let responses = &mut operation["responses"];
    responses[if route.response == "Done" { "204" } else { "200" }] = refer("responses", route.response);
    match route.action {
        Publish => responses["504"] = refer("responses", "Unconfirmed"),
        Request => responses["502"] = refer("responses", "Failed"),
        Store(CreateStream) => responses["201"] = refer("responses", route.response),
        Store(GetKey) => responses["304"] = json!({ "description": "The key still has this revision" }),
        Store(Take) => responses["204"] = json!({ "description": "No job came in time" }),
        _ => {}
    }
    match route.action {
        Publish | Request | Store(PutKey | Push) => operation["requestBody"] = refer("requestBodies", "Payload"),
        Store(StoreAction::Commit) => operation["requestBody"] = refer("requestBodies", "Transaction"),
        CreateTicket => operation["requestBody"] = refer("requestBodies", "Url"),
        _ => {}
    }
    operation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reference_has_a_target_and_every_component_is_used() {
        let text = DESCRIPTION.to_string();
        for reference in text.split("\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(DESCRIPTION.pointer(reference).is_some(), "{reference}");
        }
        for kind in ["parameters", "responses", "schemas", "requestBodies"] {
            for name in DESCRIPTION["components"][kind].as_object().expect("a table").keys() {
                assert!(text.contains(&format!("#/components/{kind}/{name}\"")), "{name} is unused");
            }
        }
    }
}
