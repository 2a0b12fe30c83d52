//! Services of the realm: list them, announce one, show their load.

use std::time::Duration;

use anyhow::Context;
use futures::TryFutureExt;
use futures::future::{select_all, try_join_all};
use serde_json::json;
use sinew_client::{Client, Reconnect, Service, ServiceSummaryRow};
use sinew_observe::api::{Load, Loads};

use super::admin::{self, Admin};
use super::connect::{close_on_error, connect, ensure_responsive, lease_refused, within};
use super::instances::{Selection, get, set_weight};
use super::partial::{incomplete, lacking_services, marked};
use super::signals::Signals;
use super::table::Listing;
use crate::cli::{AdminFlags, Common, Svc};
use crate::exit::Code;
use crate::human::cell;
use crate::output::Output;

pub(crate) async fn run(command: Svc, common: Common, output: Output) -> anyhow::Result<Code> {
    let common = &common;
    match command {
        Svc::Ls { stale } => {
            with_client(common, Reconnect::never(), async |client| list(client, stale, common, output).await).await
        }
        Svc::Get { name, stale } => {
            let work = async |client: &Client| get(client, &name, stale, common, output).await;
            with_client(common, Reconnect::never(), work).await
        }
        Svc::Weight { name, weight, instance, for_version } => {
            let selection =
                instance.map_or_else(|| Selection::Version(for_version.unwrap_or_default()), Selection::Instance);
            let work = async |client: &Client| set_weight(client, &name, &selection, weight, common, output).await;
            with_client(common, Reconnect::never(), work).await
        }
        Svc::Openapi { stale } => {
            let work = async |client: &Client| super::openapi::run(client, stale, common, output).await;
            with_client(common, Reconnect::never(), work).await
        }
        Svc::Load { name, stale, admin } => load(name, stale, admin, common, output).await,
        Svc::Announce { name, ttl, about, metadata } => {
            let services = name.into_iter().map(|name| {
                let service = about.iter().fold(Service::new(name).ttl(ttl), Service::about);
                metadata.iter().fold(service, |service, (key, value)| service.metadata(key, value))
            });
            let work = async |client: &Client| announce(client, services, ttl, common, output).await;
            with_client(common, Reconnect::default(), work).await
        }
    }
}

async fn with_client(
    common: &Common,
    reconnect: Reconnect,
    work: impl AsyncFnOnce(&Client) -> anyhow::Result<Code>,
) -> anyhow::Result<Code> {
    let client = connect(common, "sinew svc", reconnect).await?;
    let work = async {
        let code = work(&client).await?;
        client.close().await?;
        Ok(code)
    };
    close_on_error(std::slice::from_ref(&client), work).await
}

async fn load(
    name: Option<String>,
    stale: bool,
    admin: AdminFlags,
    common: &Common,
    output: Output,
) -> anyhow::Result<Code> {
    let admin = Admin::find(admin, common).await?;
    let Loads::<Option<u64>> { procedures, missing } = admin::view(&admin, "/api/v1/load", common.timeout()).await?;
    let procedures = procedures.context("the node does not report the load of its procedures")?;
    let names: Vec<&String> = name.as_ref().map_or_else(|| procedures.keys().collect(), |name| vec![name]);

    let idle = Load { running: Some(0), free: Some(0), waiting: Some(0), no_provider: Some(0) };
    let json = |name: &&String| {
        let mut row = json!(procedures.get(*name).unwrap_or(&idle));
        row["name"] = json!(name);
        row["complete"] = json!(missing.as_ref().map(Vec::is_empty));
        row
    };
    let cells = |name: &&String| {
        let load = procedures.get(*name).unwrap_or(&idle);
        [cell(load.running), cell(load.free), cell(load.waiting), cell(load.no_provider), (*name).clone()]
    };

    let head = ["RUNNING", "FREE", "WAITING", "NO-PROVIDER", "NAME"];
    Listing { head, nothing: "no procedure is served or called" }.print(output, names, json, cells)?;
    if let Some(name) = name.filter(|name| !procedures.contains_key(name)) {
        output.say(format_args!("no node reports a provider of {name}, or a call to it"));
    }
    if let Some(missing) = missing.filter(|missing| !missing.is_empty()) {
        return incomplete(format!("not counted, because they are silent: {}", missing.join(", ")), stale, output);
    }
    Ok(Code::Ok)
}

async fn list(client: &Client, stale: bool, common: &Common, output: Output) -> anyhow::Result<Code> {
    let report = within(common.timeout(), "services", client.services_report()).await?;
    let listing = Listing { head: ["INSTANCES", "NODES", "NAME"], nothing: "no service is announced" };
    let json = |ServiceSummaryRow { name, instances, nodes }: &_| {
        marked(json!({ "name": name, "instances": instances, "nodes": nodes }), !report.complete)
    };
    let cells = |row: &ServiceSummaryRow| [row.instances.to_string(), row.nodes.to_string(), row.name.clone()];
    listing.print(output, report.services, json, cells)?;

    if report.complete {
        return Ok(Code::Ok);
    }
    incomplete(lacking_services("list", &report.missing), stale, output)
}

/// Announces the services, then waits for a signal or the loss of a lease.
async fn announce(
    client: &Client,
    services: impl Iterator<Item = Service>,
    ttl: Duration,
    common: &Common,
    output: Output,
) -> anyhow::Result<Code> {
    let mut signals = Signals::listen()?;
    let announcing = try_join_all(services.map(|service| client.announce(service)));
    let announcing = announcing.map_err(|error| lease_refused(error, ttl));
    let announcements = signals.unless(within(common.timeout(), "announce", announcing)).await?;
    for announcement in &announcements {
        let words =
            format!("announced {} for {:?}, renewed until interrupted", announcement.name(), announcement.ttl());
        let ttl_ms = announcement.ttl().as_millis() as u64;
        output.result(&json!({ "event": "announced", "name": announcement.name(), "ttl_ms": ttl_ms }), words)?;
    }
    tokio::select! {
        () = signals.next() => ensure_responsive(client).await?,
        (ended, ..) = select_all(announcements.iter().map(|one| Box::pin(one.ended()))) => return Err(ended.into()),
    }
    within(common.timeout(), "withdraw", try_join_all(announcements.into_iter().map(|one| one.withdraw()))).await?;
    Ok(Code::Ok)
}
