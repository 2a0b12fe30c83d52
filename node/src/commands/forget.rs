//! `sinew forget`: makes the realm stop waiting for nodes that are gone for good.

use std::time::Duration;

use anyhow::bail;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sinew_observe::api::Forgotten;

use super::admin::{self, Admin, Verbatim};
use crate::cli::{Common, Forget};
use crate::exit::{Code, failure, usage};
use crate::human::{clean, node_name};
use crate::output::Output;

/// The node waits up to 10 s for each member, and asks many at a time.
const LEAST_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(forget: Forget, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(forget.admin, &common).await?;
    let mut unconfirmed = Vec::new();

    for node in &forget.nodes {
        let path = format!("/api/v1/drain/forget?node={}", utf8_percent_encode(node, NON_ALPHANUMERIC));
        let answer =
            match admin::post::<Verbatim<Forgotten>>(&admin, &path, common.timeout().max(LEAST_TIMEOUT)).await? {
                (200, answer) => answer,
                (400, answer) => return Err(usage(clean(&answer.error()))),
                (404, _) => bail!("{}: the node's release cannot forget nodes", admin.address),
                (status, answer) => bail!("{}: status {status}: {}", admin.address, answer.json),
            };

        // A program without a data directory leaves a node of its name behind at each crash.
        let mut forgotten: Vec<_> = answer.forgotten.iter().map(node_name).collect();
        forgotten.dedup();

        output.result(&answer, format_args!("forgotten: {}", forgotten.join(", ")))?;
        unconfirmed.extend(answer.unconfirmed.iter().map(node_name));
    }

    unconfirmed.sort();
    unconfirmed.dedup();
    if !unconfirmed.is_empty() {
        let text = format!(
            "these nodes have not confirmed, so repeat the command on them in a few seconds: {}",
            unconfirmed.join(", ")
        );
        return Err(failure(Code::TimedOut, text));
    }
    Ok(Code::Ok)
}
