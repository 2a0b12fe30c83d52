//! `sinew realm open` and `close`.

use std::time::Duration;

use anyhow::{Result, ensure};
use sinew_access::report::NodeReport;

use super::status::obstacle;
use crate::exit::Code;
use crate::operator::change::Operator;
use crate::operator::clock;
use crate::operator::outcome::ExpectedNode;

const STARTED_OPEN: &str =
    "it was started with --open; remove that option, then restart the node or run: sinew realm close --without-restart";

pub(super) async fn open(duration: Option<Duration>, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit("realm open")?;
    edit.list = edit.list.open(duration.map(clock::after))?;
    if duration.is_none() {
        operator.confirm(&mut edit, "Admit everybody who can reach a node, with no time limit (--for)?").await?;
    }
    operator.commit(edit).await?.print(operator.output)
}

pub(super) async fn close(without_restart: bool, mut operator: Operator) -> Result<Code> {
    let obstacle =
        |node: &NodeReport| obstacle(node).or_else(|| (node.started_open && !without_restart).then_some(STARTED_OPEN));
    let nodes = ExpectedNode::all(&operator.session).into_iter();
    let obstacles: String =
        nodes.filter_map(|node| Some(format!("\n  {}: {}", node.name, obstacle(node.report?)?))).collect();
    ensure!(obstacles.is_empty(), "the realm cannot be closed yet:{obstacles}");
    let mut edit = operator.edit("realm close")?;
    edit.list = edit.list.close()?;
    let reports = operator.session.client().denied().await?;
    if reports.iter().flat_map(|node| &node.denied).any(|row| !row.enforced) {
        let question = "Clients have done things that the list does not allow (sinew acl denied). Close anyway?";
        operator.confirm(&mut edit, question).await?;
    }
    operator.commit(edit).await?.print(operator.output)
}
