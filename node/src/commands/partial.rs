//! How a command about services ends after it has printed a result that may be partial.

use serde_json::Value;
use sinew_wire::PeerId;

use crate::exit::{Code, partial};
use crate::output::Output;

pub(super) fn incomplete(reason: String, accepts_stale: bool, output: Output) -> anyhow::Result<Code> {
    if !accepts_stale {
        return Err(partial(reason));
    }
    output.say_always(reason);
    Ok(Code::Ok)
}

pub(super) fn lacking_services(result: &str, missing: &[PeerId]) -> String {
    let nodes: Vec<_> = missing.iter().map(|node| node.short().to_string()).collect();
    format!("the {result} may lack the services of missing nodes: {}", nodes.join(", "))
}

/// A row of a result in JSON, which says whether the result may be partial.
pub(super) fn marked(mut row: Value, is_partial: bool) -> Value {
    if is_partial {
        row["stale"] = true.into();
    }
    row
}
