//! `sinew drain`: stops a node as SIGTERM does, and waits until it has exited.

use std::time::Duration;

use anyhow::bail;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::admin::{self, Admin};
use crate::cli::{Common, Drain};
use crate::exit::{Code, code_of, failure};
use crate::output::Output;

/// Interval between checks that the node is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn run(drain: Drain, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find_named(drain.admin, &common).await?;
    let node = admin::view(&admin, "/api/v1/node", common.timeout()).await?["node"].clone();
    match admin::post(&admin, "/api/v1/drain", common.timeout()).await? {
        (202, _) => {}
        (status, answer) => bail!("{}: status {status}: {answer}", admin.address),
    }
    let bar = output.shows_progress().then(ProgressBar::new_spinner);
    let ended = tokio::time::timeout(drain.wait, ended(&admin, common.timeout(), bar.as_ref())).await;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    if ended.is_err() {
        let words = format!("{}: the node drains, and has not ended within {:?}", admin.address, drain.wait);
        return Err(failure(Code::TimedOut, words));
    }
    output.result(&json!({ "node": node, "drained": true }), "drained")?;
    Ok(Code::Ok)
}

/// Returns when the node has stopped or restarted.
async fn ended(admin: &Admin, limit: Duration, bar: Option<&ProgressBar>) {
    let asked = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        match admin::view(admin, "/api/v1/node", limit).await {
            Ok(node) if is_younger(&node, asked.elapsed()) => return,
            Ok(node) => {
                if let Some(bar) = bar {
                    bar.set_message(format!("draining: {} clients are left", node["clients"]));
                    bar.tick();
                }
            }
            Err(error) if code_of(&error) == Code::CannotConnect => return,
            // Requests may fail while the node shuts down.
            Err(_) => {}
        }
    }
}

fn is_younger(node: &Value, than: Duration) -> bool {
    node["uptime_seconds"].as_u64().is_some_and(|uptime| uptime < than.as_secs())
}
