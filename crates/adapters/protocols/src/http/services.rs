//! `GET /services`: the services that a client may call, and their providers.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures::future::join_all;
use hashbrown::HashSet;
use serde_json::{Map, Value, json};
use sinew_access::Permit;
use sinew_observe::api::Load;
use sinew_services::calls::{UnaryCaller, UnaryReply};
use sinew_survey::question::{Calls, Question};
use sinew_survey::{Member, Survey};
use sinew_wire::call::Status;
use sinew_wire::find::{FoundRow, check_question};
use sinew_wire::view::Presence;
use sinew_wire::{LookupOutcome, PeerId, ServiceInstance, ServiceSummaryRow};

use super::asked::Asked;
use super::error::{HttpError, marked, ok};
use crate::context::Context;

/// The most instances of one name that a listing of announcements shows.
const MAX_STATES: usize = 3;

/// How long a provider has to describe itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn list(
    context: &Context,
    survey: &Survey,
    permit: &Permit,
    asked: Asked,
) -> Result<Response, HttpError> {
    let (parameters, limit) = (&asked.parameters, asked.parameters.limit()?);
    let wants_announcements = parameters.get("kind", |kind| match kind {
        "procedures" => Ok(false),
        "announcements" => Ok(true),
        _ => Err("write procedures or announcements"),
    })?;

    let served = match wants_announcements {
        Some(_) => Some(Served::ask(survey).await),
        None => None,
    };
    let is_wanted = |name: &str| served.as_ref().map(|served| served.lacks(context, name)) == wants_announcements;

    let mut listing = match parameters.text("q") {
        None => {
            let missing = context.discovery.unlisted_nodes().await.len();
            let mut page = page(context, permit, parameters.text("after"), limit, is_wanted);
            if missing > 0 {
                page["missing"] = missing.into();
            }
            page
        }
        Some(words) => {
            parameters.refuse(&["after"], "a search has one page")?;
            search(context, permit, words, limit, is_wanted).await?
        }
    };

    if let Some(served) = &served {
        listing["missing"] = listing["missing"].as_u64().unwrap_or(0).max(served.missing).into();
    }

    if wants_announcements == Some(true) {
        let members = survey.members();
        let rows = listing["services"].as_array_mut().into_iter().flatten();
        join_all(rows.map(|row| add_states(context, permit, &members, row))).await;
    }
    Ok(marked(ok(&listing), listing["missing"].as_u64().is_some_and(|missing| missing > 0)))
}

/// The procedures on the nodes that have answered.
struct Served {
    nodes: HashSet<PeerId>,
    names: HashSet<String>,
    /// How many nodes have not answered.
    missing: u64,
}

impl Served {
    async fn ask(survey: &Survey) -> Self {
        let answers = survey.ask::<Vec<String>>(survey.members(), &Question::Procedures).await;
        let nodes = answers.given.iter().map(|(member, _)| member.id).collect();
        let names = answers.given.into_iter().flat_map(|(_, names)| names).collect();

        Self { nodes, names, missing: answers.missing.len() as u64 }
    }

    /// Whether a name is known to be only announced. On a node that has not answered, it may be a procedure.
    fn lacks(&self, context: &Context, name: &str) -> bool {
        !self.names.contains(name) && context.discovery.nodes_of(name).iter().all(|node| self.nodes.contains(node))
    }
}

fn page(
    context: &Context,
    permit: &Permit,
    after: Option<&str>,
    limit: usize,
    is_wanted: impl Fn(&str) -> bool,
) -> Value {
    let (rows, has_more) = context.discovery.list_where(permit, after, limit, is_wanted);
    let row = |row: &ServiceSummaryRow| json!({ "name": row.name, "instances": row.instances, "nodes": row.nodes });
    let next = rows.last().filter(|_| has_more).map(|row| &row.name);
    json!({ "services": rows.iter().map(row).collect::<Value>(), "next": next })
}

async fn search(
    context: &Context,
    permit: &Permit,
    words: &str,
    limit: usize,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Value, HttpError> {
    check_question(words).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let found = context.discovery.search(permit, words, Duration::ZERO).await?;
    let row = |row: &FoundRow| {
        let about = sinew_search::about(&row.metadata);
        json!({ "name": row.name, "instances": row.instances, "about": about, "fit": row.fit() })
    };
    let rows: Value = found.rows.iter().filter(|row| is_wanted(&row.name)).take(limit).map(row).collect();
    Ok(json!({ "services": rows, "next": null, "missing": found.missing }))
}

/// Adds the newest instances to a row of a listing.
async fn add_states(context: &Context, permit: &Permit, members: &[Member], row: &mut Value) {
    let state = |(node, one): (PeerId, Presence)| json!({ "node_name": name_of(members, node), "login": one.login, "metadata": object(&one.metadata) });

    let present = context.discovery.present(permit, row["name"].as_str().unwrap_or_default(), MAX_STATES).await;
    row["states"] = present.into_iter().map(state).collect();
}

fn name_of(members: &[Member], node: PeerId) -> Option<&str> {
    members.iter().find(|member| member.id == node).map(|member| member.name.as_str())
}

fn object(metadata: &[(String, String)]) -> Map<String, Value> {
    metadata.iter().map(|(key, value)| (key.clone(), json!(value))).collect()
}

pub(super) async fn show(
    context: &Context,
    survey: &Survey,
    permit: &Permit,
    caller: UnaryCaller,
    Asked { name, parameters, .. }: Asked,
) -> Result<Response, HttpError> {
    let wants_schemas = parameters.switch("schemas")?;
    let lookup = context.discovery.lookup_report(permit, &name, Duration::ZERO).await;
    let instances = match lookup.outcome {
        LookupOutcome::Found(instances) => instances,
        LookupOutcome::Refused(refusal) => return Err(refusal.into()),
        LookupOutcome::NotFound => return Err(HttpError(StatusCode::NOT_FOUND, format!("{name} has no provider"))),
        _ => return Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, "the other nodes do not answer".to_owned())),
    };
    let members = survey.members();
    let question = Question::Calls { service: name.clone() };
    let (answers, (mut loads, without_load), present) = futures::join!(
        survey.ask::<Calls>(members.clone(), &question),
        survey.loads(),
        context.discovery.present(permit, &name, usize::MAX),
    );
    let Load { running, free, waiting, .. } = loads.remove(&name).unwrap_or_default();

    let callable = context.discovery.all_providers(&name).await;
    let mut callable: Vec<_> = callable.iter().flat_map(|providers| &providers.instances).collect();
    let serves = |one: &&ServiceInstance| {
        callable
            .iter()
            .any(|other| (other.node, other.provider, other.instance) == (one.node, one.provider, one.instance))
    };
    let to_describe: Vec<_> = instances.iter().filter(|_| wants_schemas).filter(serves).collect();
    let schemas = schemas(&caller, &to_describe).await;

    let provider = |one: &ServiceInstance| {
        // Calls are counted by the node's number for a provider. An instance that is only announced has none.
        let owner = (one.node, one.provider, one.instance);
        let at = callable.iter().position(|other| (other.node, other.provider, other.instance) == owner);
        let (node, id) = (one.node.to_string(), at.map(|at| callable.remove(at).id));
        let sent = answers.given.iter().flat_map(|(_, calls)| &calls.sent);
        let sent: Vec<_> = sent.filter(|sent| sent.node == node && Some(sent.instance) == id).collect();
        let clients =
            answers.given.iter().filter(|(member, _)| member.id == one.node).flat_map(|(_, calls)| &calls.clients);
        let busiest = sent.iter().filter(|sent| sent.latency_us.is_some()).max_by_key(|sent| sent.calls);
        let shown = present.iter().find(|(node, other)| (*node, other.provider, other.instance) == owner);
        json!({
            "node": node,
            "node_name": name_of(&members, one.node),
            "instance": one.instance.to_string(),
            "client": clients.filter(|(instance, _)| Some(*instance) == id).map(|(_, name)| name).next(),
            "serves": id.is_some(),
            "login": shown.and_then(|(_, shown)| shown.login.as_ref()),
            "region": one.region,
            "version": one.version(),
            "weight": one.weight(),
            "metadata": object(&one.metadata),
            "calls": sent.iter().map(|sent| sent.calls).fold(0, u64::saturating_add),
            "failed": sent.iter().map(|sent| sent.failed).fold(0, u64::saturating_add),
            "latency_us": busiest.map(|sent| sent.latency_us),
            "avoided": sent.iter().any(|sent| sent.is_avoided),
        })
    };
    let about = instances.iter().map(|one| sinew_search::about(&one.metadata)).find(|about| !about.is_empty());
    let providers: Value = instances.iter().map(provider).collect();
    let mut service = json!({
        "name": name,
        "about": about.unwrap_or_default(),
        "instances": context.discovery.instances(&name),
        "providers": providers,
        "load": { "running": running, "free": free, "waiting": waiting, "missing": without_load },
        "missing": answers.missing,
        "complete": lookup.missing.is_empty() && !lookup.is_cut,
        "unlisted": lookup.missing.iter().map(ToString::to_string).collect::<Vec<_>>(),
    });
    if wants_schemas {
        service["schemas"] = schemas.into();
    }
    Ok(ok(&service))
}

/// Asks one instance of each version.
async fn schemas(caller: &UnaryCaller, instances: &[&ServiceInstance]) -> Vec<Value> {
    let versions: BTreeMap<_, _> = instances.iter().map(|one| (one.version(), *one)).collect();
    let replies =
        join_all(versions.values().map(|one| caller.describe(one, DESCRIBE_TIMEOUT)).collect::<Vec<_>>()).await;

    let row = |(version, reply): (Option<&str>, UnaryReply)| {
        let described = match (reply.status, reply.refusal) {
            (Status::Ok, _) => serde_json::from_slice::<Value>(&reply.body).map_err(|error| error.to_string()),
            (_, Some(refusal)) => Err(refusal.to_string()),
            (status, None) => Err(status.as_str().replace('_', " ")),
        };
        let schema = described.as_ref().ok().map(|description| &description["schema"]).filter(|it| it.is_object());
        json!({ "version": version, "schema": schema, "error": described.as_ref().err() })
    };
    versions.into_keys().zip(replies).map(row).collect()
}
