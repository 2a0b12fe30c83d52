//! `sinew realm open` and `close`.

use std::time::Duration;

use anyhow::{Result, ensure};
use sinew_access::report::{NodeReport, NodeState};

use super::status::obstacle;
use crate::exit::Code;
use crate::operator::change::Operator;
use crate::operator::clock;
use crate::operator::outcome::ExpectedNode;
use crate::operator::session::is_member;

const STARTED_OPEN: &str =
    "it was started with --open; remove that option, then restart the node or run: sinew realm close --without-restart";

const DOWN_UNJOINED: &str = "it is down, and has not joined; bring it back and run on its host: sinew realm join \
                             INVITE. If it is gone for good, it is forgotten 15 minutes after its failure";

pub(super) async fn open(duration: Option<Duration>, mut operator: Operator) -> Result<Code> {
    operator.check_clock(duration)?;
    let mut edit = operator.edit("realm open")?;
    (edit.list, edit.sets_open) = (edit.list.open(duration.map(clock::after))?, true);
    if duration.is_none() {
        operator.confirm(&mut edit, "Admit everybody who can reach a node, with no time limit (--for)?").await?;
    }
    operator.commit(edit).await?.print(operator.output)
}

pub(super) async fn close(without_restart: bool, mut operator: Operator) -> Result<Code> {
    let obstacle = |node: &NodeReport| match node.state {
        NodeState::Down if !is_member(operator.session.access(), node) => Some(DOWN_UNJOINED),
        _ => obstacle(node).or_else(|| (node.started_open && !without_restart).then_some(STARTED_OPEN)),
    };
    let nodes = ExpectedNode::all(&operator.session);
    let obstacles: String =
        nodes.iter().filter_map(|node| Some(format!("\n  {}: {}", node.name, obstacle(node.report?)?))).collect();
    ensure!(obstacles.is_empty(), "the realm cannot be closed yet:{obstacles}");
    let down = nodes.iter().filter(|node| node.report.is_none_or(|report| report.state == NodeState::Down));
    let mut doubts: String =
        down.map(|node| format!("{} is down, so its clients and options cannot be checked. ", node.name)).collect();
    let mut edit = operator.edit("realm close")?;
    (edit.list, edit.sets_open) = (edit.list.close()?, true);
    let reports = operator.session.client().denied().await?;
    if reports.iter().flat_map(|node| &node.denied).any(|row| !row.enforced) {
        doubts += "Clients have done things that the list does not allow (sinew acl denied). ";
    }
    if !doubts.is_empty() {
        operator.confirm(&mut edit, &format!("{doubts}Close anyway?")).await?;
    }
    operator.commit(edit).await?.print(operator.output)
}
