//! `sinew drain`: stops a node as SIGTERM does, and waits until it has exited. It can first retire the replica.

use std::time::Duration;

use anyhow::bail;
use futures::FutureExt;
use futures::future::try_join;
use indicatif::ProgressBar;
use serde::de::IgnoredAny;
use serde_json::json;
use sinew_observe::api::{Drained, MayStop};
use sinew_replica::Retirement;
use tokio::time::{Instant, sleep};

use super::admin::{self, Admin, Verbatim};
use crate::cli::{Common, Drain};
use crate::exit::{Code, code_of, failure};
use crate::human::bytes;
use crate::output::Output;

/// Interval between checks that the node is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETIRE_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between the lines about one copy.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(drain: Drain, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find_named(drain.admin, &common).await?;
    let node = admin::node(&admin, common.timeout()).await?.id.node;
    if drain.retire {
        retire(&admin, drain.wait, output).await?;
    } else if let Ok(MayStop { reason: Some(reason), .. }) =
        admin::view(&admin, "/api/v1/may-stop", common.timeout()).await
    {
        output.say_always(format_args!("warning: {reason}. Keep this node's data directory, and start it again"));
    }

    let bar = output.shows_progress().then(ProgressBar::new_spinner);
    let draining = try_join(request(&admin, drain.retire), ended(&admin, common.timeout(), bar.as_ref()).map(Ok));
    let ended = tokio::time::timeout(drain.wait, draining).await;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let Ok(ended) = ended else {
        let words = format!("{}: the node drains, and has not ended within {:?}", admin.address, drain.wait);
        return Err(failure(Code::TimedOut, words));
    };

    let (Drained { discarded }, ()) = ended?;
    output.result(&json!({ "node": node, "drained": true, "discarded": discarded }), "drained")?;
    if let Some(count @ 1..) = discarded {
        let words = format!("the node has ended, but has discarded messages: {count}. Its log says why");
        return Err(failure(Code::TimedOut, words));
    }
    Ok(Code::Ok)
}

/// Starts the drain, and waits for its outcome. A node of release 0.2.0 answers at once, and without one.
async fn request(admin: &Admin, retires: bool) -> anyhow::Result<Drained> {
    match admin::post::<Verbatim<Drained>>(admin, "/api/v1/drain?wait", Duration::MAX).await? {
        (200 | 202, answer) => Ok(*answer),
        (501, _) if retires => {
            bail!("the node is embedded, and keeps running: stop its program cleanly to finish the retirement")
        }
        (status, answer) => bail!("{}: status {status}: {}", admin.address, answer.json),
    }
}

/// Returns when the store no longer needs the node. A copy may take any time, and all else up to `patience`.
async fn retire(admin: &Admin, patience: Duration, output: Output) -> anyhow::Result<()> {
    let mut advanced = Instant::now();
    let mut shown: Option<(Retirement, Instant)> = None;
    loop {
        let (status, answer) = admin::post::<Verbatim<IgnoredAny>>(admin, "/api/v1/drain/retire", patience).await?;
        let mut state = answer.error();
        match status {
            200 => {
                let step: Retirement = serde_json::from_value(answer.json)?;
                state = describe(&step);
                if shown.as_ref().is_none_or(|(last, at)| is_news(&step, last, at.elapsed())) {
                    output.say(&state);
                    shown = Some((step.clone(), Instant::now()));
                }
                match step {
                    Retirement::Done => return Ok(()),
                    Retirement::Leaving { .. } => {}
                    _ => advanced = Instant::now(),
                }
            }
            404 => bail!("the node's release cannot retire; use `sinew store replace` or `sinew store remove`"),
            // For example during an election.
            500.. => {}
            _ => bail!("the node keeps running: {state}"),
        }

        if advanced.elapsed() >= patience {
            return Err(failure(Code::TimedOut, format!("the node keeps running, after {patience:?}: {state}")));
        }
        sleep(RETIRE_INTERVAL).await;
    }
}

fn is_news(step: &Retirement, last: &Retirement, since: Duration) -> bool {
    let is_same_copy = matches!((step, last), (Retirement::Moving { .. }, Retirement::Moving { .. }));
    step != last && (!is_same_copy || since >= PROGRESS_INTERVAL)
}

fn describe(step: &Retirement) -> String {
    match step {
        Retirement::Waiting => "waiting for another change of the replicas".to_owned(),
        Retirement::Moving { to, copied_bytes, bytes: all } => {
            format!("moving the replica to {to}: {} of {}", bytes(*copied_bytes as f64), bytes(*all as f64))
        }
        Retirement::Shrinking { replicas: 1 } => "no node is free: the store shrinks to a single copy".to_owned(),
        Retirement::Shrinking { replicas: 2 } => {
            "no node is free: the store shrinks to 2 replicas, of which one votes".to_owned()
        }
        Retirement::Shrinking { replicas } => format!("no node is free: the store shrinks to {replicas} replicas"),
        Retirement::Leaving { replicas } => format!("removing the replica; the store keeps {replicas}"),
        Retirement::Done => "the store does not need this node any more".to_owned(),
    }
}

/// Returns when the node has stopped or restarted.
async fn ended(admin: &Admin, limit: Duration, bar: Option<&ProgressBar>) {
    let asked = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        match admin::node(admin, limit).await {
            Ok(node) if node.uptime_seconds.is_some_and(|uptime| uptime < asked.elapsed().as_secs()) => return,
            Ok(node) => {
                if let Some((bar, clients)) = bar.zip(node.clients) {
                    bar.set_message(format!("draining: {clients} clients are left"));
                    bar.tick();
                }
            }
            Err(error) if code_of(&error) == Code::CannotConnect => return,
            // Requests may fail while the node shuts down.
            Err(_) => {}
        }
    }
}
