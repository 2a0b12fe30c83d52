//! `sinew check`: reports a node's health in the format of a Nagios plugin.

mod issuers;
mod joining;
mod members;
mod paths;
pub(super) mod report;
pub(super) mod samples;
mod store;
mod uplinks;
mod writes;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt, stream};
use sinew_observe::api::{self, MayStop, Peer, Pool};
use tokio::time::Instant;

use self::report::{Figure, Finding, Report, State};
use self::samples::Samples;
use super::admin::embedded::{AT_ONCE, Embedded};
use super::admin::{self, Admin, DEFAULT_ADDRESS, Verbatim};
use super::{healthcheck, local};
use crate::cli::{Check, Common};
use crate::exit::{Code, code_of, failure};
use crate::human::node_name;
use crate::output::Output;

/// A shorter total wait for a CPU is noise, however short the window is.
const MIN_CPU_WAIT_SECONDS: f64 = 0.25;

/// Drops that were requested or are part of a shutdown raise no alarm. [`away`] checks `node_away`.
const EXPECTED_DROPS: [&str; 6] = ["conflated", "expired", "subscriber_gone", "draining", "denied", "node_away"];

pub(crate) async fn run(check: Check, common: Common, output: Output) -> anyhow::Result<Code> {
    let report = if check.may_stop { may_stop(&check, &common).await } else { look_for(&check, &common).await };
    let report = report.unwrap_or_else(|error| Report::new(vec![unanswered(&error)]));
    output.result(&report, &report)?;
    Ok(report.state.code())
}

/// An unreachable node is critical. A response from something other than a node is unknown.
fn unanswered(error: &anyhow::Error) -> Finding {
    let state = match code_of(error) {
        Code::CannotConnect | Code::TimedOut => State::Critical,
        _ => State::Unknown,
    };
    Finding::new("answers", state, format!("{error:#}"))
}

/// Asks the node that `sinew drain` would stop with the same flags.
async fn may_stop(check: &Check, common: &Common) -> anyhow::Result<Report> {
    let admin = Admin::find_named(check.admin.clone(), common).await?;
    let node = admin::node(&admin, common.timeout()).await?;
    let (status, answer) = admin::get::<Verbatim<MayStop>>(&admin, "/api/v1/may-stop", common.timeout()).await?;

    let (state, detail) = match answer.may_stop {
        Some(true) => (State::Ok, "this node may stop"),
        Some(false) => (State::Critical, answer.reason.as_deref().unwrap_or_default()),
        None if status == 404 => (State::Unknown, "the node's release cannot tell: see `sinew store`"),
        None => (State::Unknown, &*answer.error()),
    };
    Ok(Report { name: Some(node_name(&node.id)), ..Report::new(vec![Finding::new("may_stop", state, detail)]) })
}

async fn look_for(check: &Check, common: &Common) -> anyhow::Result<Report> {
    let is_left_open = Admin::is_left_open(&check.admin, common);
    let embedded = if is_left_open { Embedded::by_default(common).await } else { Vec::new() };

    // A monitor must learn that the daemon has died, even while a script with a healthy node is running.
    if !embedded.is_empty() && local::has_daemon() {
        let sockets: Vec<_> = embedded.iter().map(|node| node.admin.address.as_str()).collect();
        let text = format!(
            "the node of `sinew up` does not answer at {DEFAULT_ADDRESS}; \
             to check an embedded node instead, pass --admin {}",
            sockets.join(" or ")
        );
        return Err(failure(Code::CannotConnect, text));
    }
    if let Some(report) = worst_embedded(embedded, check, common).await {
        return Ok(report);
    }

    look(check, &Admin::find_server(check.admin.clone(), common).await?, common.timeout()).await
}

/// Checks all embedded nodes of a host that has no other, so that a healthy program does not hide a failing one.
async fn worst_embedded(nodes: Vec<Embedded>, check: &Check, common: &Common) -> Option<Report> {
    let examine = |node: Embedded| async move {
        let report = look(check, &node.admin, common.timeout()).await;
        let mut report = report.unwrap_or_else(|error| Report::new(vec![unanswered(&error)]));

        // The programs of a host share its name, unless they have chosen their own.
        let detail = format!("embedded node at {}", node.admin.address);
        report.findings.push(Finding::new("embedded", report.state, detail));
        (!node.has_closed()).then_some(report)
    };

    let reports: Vec<_> = stream::iter(nodes).map(examine).buffered(AT_ONCE).collect().await;
    reports.into_iter().flatten().rev().max_by_key(|report| report.state)
}

pub(super) async fn look(check: &Check, admin: &Admin, limit: Duration) -> anyhow::Result<Report> {
    let (status, readiness) = admin::get::<api::Report>(admin, "/readyz", limit).await?;
    let before = admin::page(admin, "/metrics", limit).await?;
    let since = Instant::now();
    tokio::time::sleep(check.window).await;
    let after = admin::page(admin, "/metrics", limit).await?;
    let seconds = since.elapsed().as_secs_f64();
    let pool: Option<Pool> = admin::view(admin, "/api/v1/pool", limit).await?;
    let node = admin::node(admin, limit).await?;
    let members: Vec<Peer> = admin::view(admin, "/api/v1/peers", limit).await?;
    let (before, after) = (Samples::parse(&before), Samples::parse(&after));
    let facts = &readiness.facts;
    let mut findings = vec![
        ready(status, &readiness),
        peers(check, &after),
        queues(check, &after),
        drops(check, (&before, &after), seconds),
    ];
    findings.extend(isolated(facts, &members));
    findings.extend(node.mesh.as_ref().and_then(members::too_old));
    findings.extend(node.mesh.as_ref().and_then(members::missing));
    findings.extend(facts.store().and_then(store::state));
    findings.extend(facts.store().and_then(store::retired));
    findings.extend(facts.former_stores.as_deref().and_then(store::set_aside));
    findings.extend(store::full_streams(facts.store(), &after));
    findings.extend(store::dead_letters(&after));
    findings.extend(store::stalled_sources(&after));
    findings.extend(store::paused_schedules(&after));
    findings.extend(facts.stored_topics.as_ref().and_then(writes::held));
    findings.extend(issuers::without_keys(&after));
    findings.extend(issuers::without_condition(&after));
    findings.extend(writes::failing(&after));
    findings.extend(writes::lost(&after));
    findings.extend(writes::damaged_files(&after, &node));
    findings.extend(writes::unsaved_list(&after));
    findings.extend(tables(&after));
    findings.extend(invite(&after, SystemTime::now()));
    findings.extend(joining::outdated_addresses(&after));
    findings.extend(certificate(&after, SystemTime::now()));
    findings.extend(pool.and_then(|pool| links(check, &pool)));
    findings.extend(blocked(&after));
    findings.extend(congested(&after));
    findings.extend(catching_up(&after));
    findings.extend(paths::relayed(&members, &node));
    findings.extend(paths::lost(&after));
    findings.extend(uplinks::offline(&after));
    findings.extend(uplinks::stalled(&after));
    findings.extend(uplinks::lossy(&after));
    findings.extend(uplinks::lost_retained(&after));
    findings.extend(away(check, (&before, &after), seconds));
    findings.extend(cpu_wait(check, (&before, &after), seconds));
    findings.extend(lost_log_lines((&before, &after)));
    findings.iter_mut().for_each(|finding| name_members(finding, &members));
    Ok(Report { name: Some(node_name(&node.id)), ..Report::new(findings) })
}

/// Adds the names of the members that a problem is about.
fn name_members(finding: &mut Finding, members: &[Peer]) {
    let (label, concerns): (_, fn(&Peer) -> bool) = match finding.check {
        "peers" | "away" | "isolated" => ("down", |member| member.is("down")),
        "blocked" => ("no link", |member| member.blocked().is_some()),
        _ => return,
    };
    let names: Vec<_> = members.iter().filter(|member| concerns(member)).map(|member| node_name(&member.id)).collect();
    if finding.state != State::Ok && !names.is_empty() {
        finding.detail += &format!(" ({label}: {})", names.join(", "));
    }
}

/// Drops for the subscribers of lost nodes. They continue while such a node may return, even if its clients have moved
/// to other nodes, so they are never critical.
fn away(check: &Check, (before, after): (&Samples, &Samples), seconds: f64) -> Option<Finding> {
    let count =
        |samples: &Samples| Some(samples.rows("sinew_dropped_total", "reason").find(|row| row.0 == "node_away")?.1);
    let rate = (count(after)? - count(before)?).max(0.0) / seconds;
    let figure = Figure::at_most("away_per_s", rate, "", check.away_warning, None);
    Some(Finding::measured("away", format!("{rate:.1} drops/s for lost nodes"), vec![figure]))
}

/// Time that runnable threads waited for a CPU, as a share of the workers' time.
fn cpu_wait(check: &Check, (before, after): (&Samples, &Samples), seconds: f64) -> Option<Finding> {
    let name = "sinew_process_cpu_wait_seconds_total";
    let waited = (after.value(name)? - before.value(name)?).max(0.0);

    // Other threads than the workers wait too.
    let percent = (100.0 * waited / seconds / after.value("sinew_runtime_workers")?.max(1.0)).min(100.0);
    let figure = Figure::at_most("cpu_wait", percent, "%", check.cpu_wait_warning, None);
    let finding = Finding::measured("cpu_wait", format!("CPU wait {percent:.0} %"), vec![figure]);
    Some(if waited < MIN_CPU_WAIT_SECONDS { Finding { state: State::Ok, ..finding } } else { finding })
}

/// Warns while log lines are being lost. Earlier losses are only mentioned, or the warning would last until a restart.
fn lost_log_lines((before, after): (&Samples, &Samples)) -> Option<Finding> {
    let total = after.value("sinew_log_lost_total")?;
    let lost = (total - before.value("sinew_log_lost_total")?).max(0.0);
    let figure = Figure::at_most("log_lost", lost, "", 0.0, None);
    Some(Finding::measured("log", format!("{total} log lines lost since the start"), vec![figure]))
}

fn ready(status: u16, readiness: &api::Report) -> Finding {
    let facts = &readiness.facts;
    match (status, readiness.ok) {
        (200, true) if facts.alone == Some(true) => {
            let why = facts.not_joined().or_else(|| facts.alone_because.as_ref()?.as_deref());
            let why = why.unwrap_or("none of its bootstrap nodes is reachable");
            Finding::new("ready", State::Warning, format!("ready, but alone: {why}: see `sinew doctor`"))
        }
        (200, true) => Finding::new("ready", State::Ok, "ready"),
        // A server that is too busy answers 503 too, but names no check.
        (503, false) if !readiness.failing.is_empty() => {
            Finding::new("ready", State::Critical, format!("not ready: {}", healthcheck::failing(readiness)))
        }
        _ => Finding::new("ready", State::Unknown, format!("/readyz answers {status} without a readiness state")),
    }
}

/// Warns as soon as the members are lost. A node calls itself alone only later, and the first of a realm never does.
fn isolated(facts: &api::Facts, members: &[Peer]) -> Option<Finding> {
    let has = |state: &str| members.iter().any(|member| member.is(state));
    let detail = "this node is cut off, or all others have failed: see `sinew doctor`";

    (has("down") && !has("up") && facts.alone != Some(true)).then(|| Finding::new("isolated", State::Warning, detail))
}

/// The fullest table of the streams, once it is worth a warning. A full one makes all streams refuse what needs it.
fn tables(samples: &Samples) -> Option<Finding> {
    let share = |(table, limit)| {
        let (_, entries) = samples.rows("sinew_stream_table_entries", "table").find(|(name, _)| *name == table)?;
        Some((table, 100.0 * entries / limit))
    };
    let shares = samples.rows("sinew_stream_table_limit", "table").filter_map(share);
    let (table, percent) = shares.max_by(|a, b| a.1.total_cmp(&b.1)).filter(|(_, percent)| *percent >= 80.0)?;
    let state = if percent >= 100.0 { State::Critical } else { State::Warning };
    let text = format!("the streams use {:.0} % of the realm's limit on {table}", percent.floor());
    Some(Finding::new("tables", state, text))
}

fn invite(samples: &Samples, now: SystemTime) -> Option<Finding> {
    let until = samples.value("sinew_access_unconfirmed_until").filter(|until| *until > 0.0)?;
    let (state, what) = match now.duration_since(UNIX_EPOCH).is_ok_and(|now| now.as_secs_f64() >= until) {
        true => (State::Critical, "clients refuse this node, because its invite has expired"),
        false => (State::Warning, "clients will refuse this node when its invite expires"),
    };
    Some(Finding::new("invite", state, format!("{what}: run `sinew realm confirm`")))
}

/// There is no warning ahead, because some certificates last only hours.
fn certificate(samples: &Samples, now: SystemTime) -> Option<Finding> {
    let until = samples.value("sinew_tls_certificate_until").filter(|until| *until > 0.0)?;
    let has_expired = now.duration_since(UNIX_EPOCH).is_ok_and(|now| now.as_secs_f64() > until);
    let detail = "TLS clients refuse this node, because tls.certificate has expired: renew that file";

    has_expired.then(|| Finding::new("certificate", State::Critical, detail))
}

fn peers(check: &Check, samples: &Samples) -> Finding {
    let Some(value) = samples.value("sinew_peers") else { return missing("peers", "sinew_peers") };
    let critical = (check.min_peers > 0).then(|| f64::from(check.min_peers));
    let figure = Figure { name: "peers".to_owned(), value, unit: "", warning: None, critical, at_least: true };
    let detail = match critical {
        Some(wanted) if figure.state() != State::Ok => format!("{value} other nodes are up, {wanted} are wanted"),
        _ => format!("{value} other nodes are up"),
    };
    Finding::measured("peers", detail, vec![figure])
}

fn queues(check: &Check, samples: &Samples) -> Finding {
    let capacities: Vec<_> = samples.rows("sinew_queue_capacity", "queue").collect();
    let percent = |(queue, depth): (&str, f64)| {
        let (_, capacity) = capacities.iter().find(|(name, capacity)| *name == queue && *capacity > 0.0)?;
        let percent = depth * 100.0 / capacity;
        Some(Figure::at_most(format!("queue_{queue}"), percent, "%", check.queue_warning, Some(check.queue_critical)))
    };
    let figures: Vec<_> = samples.rows("sinew_queue_depth", "queue").filter_map(percent).collect();
    let Some(fullest) = figures.iter().max_by(|a, b| a.value.total_cmp(&b.value)) else {
        return missing("queues", "sinew_queue_depth");
    };
    let detail =
        format!("the fullest queue, {}, is {:.0} % full", fullest.name.trim_start_matches("queue_"), fullest.value);
    Finding::measured("queues", detail, figures)
}

fn drops(check: &Check, (before, after): (&Samples, &Samples), seconds: f64) -> Finding {
    let name = "sinew_dropped_total";
    let counted = |samples: &Samples| -> Vec<(String, f64)> {
        let rows = samples.rows(name, "reason").filter(|(reason, _)| !EXPECTED_DROPS.contains(reason));
        rows.map(|(reason, count)| (reason.to_owned(), count)).collect()
    };
    let (before, after) = (counted(before), counted(after));
    if after.is_empty() {
        return missing("drops", name);
    }
    // The counter restarts at 0 if the node restarted in between.
    let risen = |(reason, now): &(String, f64)| {
        let was = before.iter().find(|(other, _)| other == reason).map_or(0.0, |(_, count)| *count);
        let rise = if *now < was { *now } else { now - was };
        (rise > 0.0).then(|| (reason.clone(), rise))
    };
    let risen: Vec<_> = after.iter().filter_map(risen).collect();
    // `sum()` of an empty iterator would give -0.
    let value = risen.iter().fold(0.0, |sum, (_, rise)| sum + rise) / seconds;
    let figure = Figure::at_most("drops_per_s", value, "", check.drops_warning, Some(check.drops_critical));
    let reasons = risen.iter().map(|(reason, rise)| format!("{rise} {reason}")).collect::<Vec<_>>().join(", ");
    let detail = if risen.is_empty() { "no drops".to_owned() } else { format!("{value:.1} drops/s ({reasons})") };
    Finding::measured("drops", detail, vec![figure])
}

/// Use of the link pool.
fn links(check: &Check, pool: &Pool) -> Option<Finding> {
    let (links, max) = (pool.links? as f64, pool.max.filter(|max| *max > 0)? as f64);
    let figure = Figure::at_most("pool", links * 100.0 / max, "%", check.pool_warning, Some(check.pool_critical));
    let detail = format!("{links} of {max} links to other nodes");
    Some(Finding::measured("pool", detail, vec![figure]))
}

/// Nodes that can't be reached though there is work for them.
fn blocked(samples: &Samples) -> Option<Finding> {
    let count = samples.value("sinew_peers_blocked").filter(|count| *count > 0.0)?;
    let detail = format!("cannot link to {count} nodes that are up: see `sinew doctor`");
    Some(Finding::new("blocked", State::Warning, detail))
}

/// Links that are too slow for their messages. No queue needs to be full for the messages to be seconds late.
fn congested(samples: &Samples) -> Option<Finding> {
    let count = samples.value("sinew_peers_congested").filter(|count| *count > 0.0)?;
    let detail =
        format!("messages wait for slow links to {count} nodes: the node's log names the nodes and the topics");
    Some(Finding::new("congested", State::Warning, detail))
}

/// The node is ready during its catch-up, because it would otherwise serve nobody behind a slow link.
fn catching_up(samples: &Samples) -> Option<Finding> {
    let is_behind = samples.value("sinew_retained_catching_up")? > 0.0;
    let detail = "the node is still catching up on the retained values, so some may be missing or out of date";
    is_behind.then(|| Finding::new("retained", State::Warning, detail))
}

fn missing(check: &'static str, metric: &str) -> Finding {
    Finding::new(check, State::Unknown, format!("/metrics has no {metric}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::commands::admin::answer;

    fn check(flags: &str) -> Check {
        let line = format!("sinew check {flags}");
        match Cli::try_parse_from(line.split_whitespace()).expect("is a command line").command {
            Command::Check(check) => check,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn readiness_is_what_the_node_says() {
        let red = answer(json!({ "ok": false, "failing": [{ "check": "overlay", "reason": "alone" }] }));
        assert_eq!(ready(503, &red).detail, "not ready: overlay: alone");
        let states = [
            ready(200, &answer(json!({ "ok": true }))),
            ready(503, &red),
            ready(404, &answer(json!({}))),
            ready(200, &red),
        ];
        assert_eq!(states.map(|finding| finding.state), [State::Ok, State::Critical, State::Unknown, State::Unknown]);
        assert_eq!(ready(503, &answer(json!({ "error": "too many requests" }))).state, State::Unknown);
        assert_eq!(ready(200, &answer(json!({ "ok": true, "alone": true }))).state, State::Warning);
    }

    #[test]
    fn the_store_is_critical_without_a_majority_and_warns_of_a_missing_replica() {
        let state = |fact| store::state(&fact).map(|finding| finding.state);
        assert_eq!(state(answer(json!({}))), None);
        assert_eq!(state(answer(json!({ "writable": true, "replicas_behind": 0 }))), Some(State::Ok));
        assert_eq!(state(answer(json!({ "writable": true, "replicas_behind": 1 }))), Some(State::Warning));
        assert_eq!(state(answer(json!({ "writable": false, "replicas_behind": 2 }))), Some(State::Critical));
        assert_eq!(state(answer(json!({ "writable": true, "replicas_differing": 1 }))), Some(State::Critical));
    }

    #[test]
    fn a_table_of_the_streams_warns_long_before_it_is_full() {
        let finding = |keys: u32| {
            let limits = "sinew_stream_table_limit{table=\"ids\"} 10\nsinew_stream_table_limit{table=\"keys\"} 1000";
            let entries = "sinew_stream_table_entries{table=\"ids\"} 1\nsinew_stream_table_entries{table=\"keys\"}";
            tables(&Samples::parse(&format!("{limits}\n{entries} {keys}"))).map(|found| (found.state, found.detail))
        };
        assert_eq!(finding(799), None);
        assert_eq!(
            finding(999),
            Some((State::Warning, "the streams use 99 % of the realm's limit on keys".to_owned()))
        );
        assert_eq!(finding(1000).map(|found| found.0), Some(State::Critical));
    }

    #[test]
    fn a_node_without_a_line_warns_until_its_invite_expires() {
        let now = UNIX_EPOCH + Duration::from_secs(100);
        let state = |until| {
            invite(&Samples::parse(&format!("sinew_access_unconfirmed_until {until}")), now).map(|found| found.state)
        };
        assert_eq!([state(0), state(101), state(100)], [None, Some(State::Warning), Some(State::Critical)]);
    }

    #[test]
    fn too_few_peers_are_critical_only_when_some_are_wanted() {
        let samples = Samples::parse("sinew_peers 2");
        let state = |flags| peers(&check(flags), &samples).state;
        assert_eq!(
            [state(""), state("--min-peers 2"), state("--min-peers 3")],
            [State::Ok, State::Ok, State::Critical]
        );
        assert_eq!(peers(&check(""), &Samples::parse("other 2")).state, State::Unknown);
    }

    #[test]
    fn the_fullest_queue_counts() {
        let page = |depth: u32| {
            format!(
                "sinew_queue_depth{{queue=\"a\"}} 0\nsinew_queue_depth{{queue=\"b\"}} {depth}\n\
                 sinew_queue_capacity{{queue=\"a\"}} 10\nsinew_queue_capacity{{queue=\"b\"}} 1000\n"
            )
        };
        let state = |depth| queues(&check(""), &Samples::parse(&page(depth))).state;
        assert_eq!([state(700), state(701), state(901)], [State::Ok, State::Warning, State::Critical]);
        assert_eq!(queues(&check(""), &Samples::parse(&page(900))).detail, "the fullest queue, b, is 90 % full");
        assert_eq!(queues(&check(""), &Samples::default()).state, State::Unknown);
    }

    #[test]
    fn only_unintended_drops_within_the_window_count() {
        let page = |full: u32, conflated: u32| {
            format!(
                "sinew_dropped_total{{reason=\"queue_full\"}} {full}\n\
                 sinew_dropped_total{{reason=\"conflated\"}} {conflated}\n"
            )
        };
        let found =
            |before: &str, after: &str| drops(&check(""), (&Samples::parse(before), &Samples::parse(after)), 2.0);
        let none = found(&page(5, 0), &page(5, 900));
        assert_eq!((none.detail.as_str(), none.figures[0].to_string().as_str()), ("no drops", "drops_per_s=0;1;100"));
        let some = found(&page(5, 0), &page(15, 0));
        assert_eq!((some.state, some.detail.as_str()), (State::Warning, "5.0 drops/s (10 queue_full)"));
        assert_eq!(found(&page(5, 0), &page(905, 0)).state, State::Critical);
        assert_eq!(found(&page(500, 0), &page(4, 0)).state, State::Warning, "after a restart");
        assert_eq!(found("", "").state, State::Unknown);
    }

    #[test]
    fn a_pool_near_its_maximum_is_seen() {
        let state = |links| links_state(&answer(json!({ "links": links, "max": 100 })));
        assert_eq!([state(80), state(81), state(96)], [State::Ok, State::Warning, State::Critical].map(Some));
        assert_eq!(links_state(&answer(json!({ "max": 100 }))), None);
    }

    #[test]
    fn a_node_that_cannot_be_reached_is_a_warning() {
        let state = |page: &str| blocked(&Samples::parse(page)).map(|finding| finding.state);
        assert_eq!(state("sinew_peers_blocked 1"), Some(State::Warning));
        assert_eq!([state("sinew_peers_blocked 0"), state("")], [None, None]);
    }

    #[test]
    fn a_backlog_for_a_slow_link_is_a_warning() {
        let state = |page: &str| congested(&Samples::parse(page)).map(|finding| finding.state);
        assert_eq!(state("sinew_peers_congested 1"), Some(State::Warning));
        assert_eq!([state("sinew_peers_congested 0"), state("")], [None, None]);
    }

    fn links_state(pool: &Pool) -> Option<State> {
        links(&check(""), pool).map(|finding| finding.state)
    }

    #[test]
    fn lost_nodes_lost_log_lines_and_cpu_wait_warn_while_they_grow() {
        let page = |n: u32| {
            format!(
                "sinew_dropped_total{{reason=\"node_away\"}} {n}\nsinew_log_lost_total {n}\n\
                 sinew_process_cpu_wait_seconds_total {n}\nsinew_runtime_workers 2\n"
            )
        };
        let states = |before: &str, after: &str| {
            let pair = (&Samples::parse(before), &Samples::parse(after));
            [away(&check(""), pair, 1.0), cpu_wait(&check(""), pair, 1.0), lost_log_lines(pair)]
                .map(|found| Some(found?.state))
        };
        assert_eq!(states(&page(5), &page(500)), [Some(State::Warning); 3]);
        assert_eq!(states(&page(5), &page(5)), [Some(State::Ok); 3]);
        assert_eq!(states("", ""), [None; 3], "a missing metric is no finding");
        let mut finding = Finding::new("away", State::Warning, "drops");
        let members: Vec<_> =
            answer(json!([{ "state": "down", "name": "hall" }, { "state": "down", "node": "12Dabcdefgh" }, {}]));
        name_members(&mut finding, &members);
        assert_eq!(finding.detail, "drops (down: hall, abcdefgh)");
    }
}
