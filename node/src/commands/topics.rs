//! `sinew topics`: topics recently published through a node, with subscriber counts.

use std::time::Duration;

use serde_json::Value;
use sinew_node::format_duration;

use super::admin::{self, Admin};
use super::table::Listing;
use crate::cli::{Common, Topics};
use crate::exit::Code;
use crate::output::Output;

pub(crate) async fn run(topics: Topics, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(topics.admin, &common).await?;
    let view = admin::view(&admin, "/api/v1/topics", common.timeout()).await?;
    let rows = view.as_array().map(Vec::as_slice).unwrap_or_default();
    // A node also knows topics whose subscribers it has only looked up, as for a request to a service.
    let is_unheard = |row: &Value| row["matched"].as_u64() == Some(0) && row["published"].as_u64() != Some(0);
    let shown = rows.iter().filter(|row| !topics.unheard || is_unheard(row));
    let nothing =
        if topics.unheard { "every topic published here has listeners" } else { "nothing was published here" };
    // The extra columns come last and only when they matter, so that scripts find the others in their places.
    if rows.iter().any(|row| row["every_ms"].as_u64() > Some(0) || row["thinned"].as_u64() > Some(0)) {
        let head = ["PUBLISHED", "UNHEARD", "LISTENERS", "HERE", "TOPIC", "WANTED", "THINNED"];
        Listing { head, nothing }.print(output, shown, |row| *row, |row| with_interval(row))?;
    } else {
        let head = ["PUBLISHED", "UNHEARD", "LISTENERS", "HERE", "TOPIC"];
        Listing { head, nothing }.print(output, shown, |row| *row, |row| line(row))?;
    }
    Ok(Code::Ok)
}

fn line(row: &Value) -> [String; 5] {
    let number = |name: &str| row[name].as_u64().unwrap_or(0).to_string();
    let topic = row["topic"].as_str().unwrap_or("-").to_owned();
    [number("published"), number("unheard"), number("matched"), number("matched_here"), topic]
}

fn with_interval(row: &Value) -> [String; 7] {
    let [published, unheard, listeners, here, topic] = line(row);
    let wanted = match row["every_ms"].as_u64() {
        None => "none".to_owned(),
        Some(0) => "all".to_owned(),
        Some(millis) => format_duration(Duration::from_millis(millis)),
    };
    [published, unheard, listeners, here, topic, wanted, row["thinned"].as_u64().unwrap_or(0).to_string()]
}
