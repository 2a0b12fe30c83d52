//! `sinew topics`: topics recently published through a node, with subscriber counts.

use std::time::Duration;

use sinew_node::format_duration;
use sinew_observe::api::Topic;

use super::admin::{self, Admin, Verbatim};
use super::table::Listing;
use crate::cli::{Common, Topics};
use crate::exit::Code;
use crate::human::cell;
use crate::output::Output;

pub(crate) async fn run(topics: Topics, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(topics.admin, &common).await?;
    let rows: Vec<Verbatim<Topic>> = admin::view(&admin, "/api/v1/topics", common.timeout()).await?;
    // A node also knows topics whose subscribers it has only looked up, as for a request to a service.
    let is_unheard = |row: &Topic| row.matched.is_none_or(|count| count == 0) && row.published != Some(0);
    let shown = rows.iter().filter(|row| !topics.unheard || is_unheard(row));
    let nothing =
        if topics.unheard { "every topic published here has listeners" } else { "nothing was published here" };
    // The extra columns come last and only when they matter, so that scripts find the others in their places.
    if rows.iter().any(|row| row.every_ms > Some(0) || row.thinned > Some(0)) {
        let head = ["PUBLISHED", "UNHEARD", "LISTENERS", "HERE", "TOPIC", "WANTED", "THINNED"];
        Listing { head, nothing }.print(output, shown, |row| *row, |row| with_interval(row))?;
    } else {
        let head = ["PUBLISHED", "UNHEARD", "LISTENERS", "HERE", "TOPIC"];
        Listing { head, nothing }.print(output, shown, |row| *row, |row| line(row))?;
    }
    Ok(Code::Ok)
}

fn line(row: &Topic) -> [String; 5] {
    [cell(row.published), cell(row.unheard), cell(row.matched), cell(row.matched_here), cell(row.topic.as_ref())]
}

fn with_interval(row: &Topic) -> [String; 7] {
    let [published, unheard, listeners, here, topic] = line(row);
    let wanted = match row.every_ms {
        None => "none".to_owned(),
        Some(0) => "all".to_owned(),
        Some(millis) => format_duration(Duration::from_millis(millis.into())),
    };
    [published, unheard, listeners, here, topic, wanted, cell(row.thinned)]
}
