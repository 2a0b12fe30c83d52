//! `sinew svc openapi`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use sinew_client::{CallError, Client, Refusal, Schema, ServiceInstance};
use sinew_protocols::{DescribedProcedure, openapi_with};

use super::connect::within;
use super::partial::{incomplete, lacking_services};
use super::pool::Pool;
use crate::cli::Common;
use crate::exit::Code;
use crate::human::clean;
use crate::output::Output;

/// How many procedures are asked at once.
const CONCURRENCY: usize = 16;

/// How many instances of a version may fail to answer before the version counts as unknown.
const MAX_FAILURES: usize = 3;

/// The most levels of JSON in a schema. A deeper one would make the whole document too deep for many parsers.
const MAX_DEPTH: usize = 64;

/// Prints the document even if it lacks a procedure, and then fails.
pub(super) async fn run(client: &Client, accepts_stale: bool, common: &Common, output: Output) -> Result<Code> {
    let report = within(common.timeout(), "services", client.services_report()).await?;
    let rows = &report.services;
    let asked: Vec<_> = rows.iter().map(|row| look_up(client, &row.name, common.timeout(), output)).collect();
    let answers: Vec<_> = stream::iter(asked).buffered(CONCURRENCY).collect().await;

    let (mut procedures, mut code) = (Vec::<DescribedProcedure>::new(), Code::Ok);
    let mut lack = (!report.complete).then(|| lacking_services("document", &report.missing));
    for (row, answer) in rows.iter().zip(answers) {
        match answer {
            Ok((procedure, doubt)) => {
                procedures.extend(procedure);
                lack = lack.or_else(|| Some(format!("the document may lack a version of {}: {}", row.name, doubt?)));
            }
            Err(error) => {
                output.error(clean(&format!("the document lacks {}: {error:#}", row.name)));
                code = Code::Failure;
            }
        }
    }

    let document = openapi_with(&procedures);
    output.result(&document, format_args!("{document:#}"))?;
    if let Some(lack) = lack {
        incomplete(clean(&lack), accepts_stale || code != Code::Ok, output)?;
    }
    Ok(code)
}

/// The procedure, and why it may have further versions.
async fn look_up(
    client: &Client,
    name: &str,
    limit: Duration,
    output: Output,
) -> Result<(Option<DescribedProcedure>, Option<String>)> {
    let pool = Pool::look_up(client, name, limit).await?;
    let doubt = pool.doubt();
    Ok((describe(client, name, pool.into_instances(), limit, output).await?, doubt))
}

/// `None` for a name that is only announced or is gone, and for a procedure that HTTP cannot call.
async fn describe(
    client: &Client,
    name: &str,
    mut instances: Vec<ServiceInstance>,
    limit: Duration,
    output: Output,
) -> Result<Option<DescribedProcedure>> {
    // An instance without weight gets no ordinary call, so its types do not matter.
    if instances.iter().any(|one| one.weight() > 0) {
        instances.retain(|one| one.weight() > 0);
    }
    instances.sort_by_key(|one| (one.provider, one.instance));

    let mut versions = BTreeMap::<_, Vec<_>>::new();
    instances.iter().for_each(|one| versions.entry(one.version()).or_default().push(one));
    let mut schemas = Vec::<Schema>::new();
    for instances in versions.values() {
        schemas.extend(schema_of(client, instances, limit, output).await?);
    }

    if schemas.iter().any(|schema| schema.input_item.is_some()) {
        output.say(clean(&format!("{name} takes a stream, which HTTP cannot send, so it is left out")));
        return Ok(None);
    }
    let about = instances.iter().map(|one| sinew_search::about(&one.metadata)).find(|about| !about.is_empty());
    let mut schemas: Vec<_> = schemas.iter().map(|schema| json!(schema)).collect();
    for (part, schema) in schemas.iter_mut().filter_map(Value::as_object_mut).flatten() {
        if depth(schema) > MAX_DEPTH {
            output.say(clean(&format!("the {part} of {name} has no type, as its schema has over {MAX_DEPTH} levels")));
            *schema = json!({});
        }
    }

    let procedure = DescribedProcedure { name: name.to_owned(), about: about.unwrap_or_default().to_owned(), schemas };
    Ok(Some(procedure).filter(|procedure| !procedure.schemas.is_empty()))
}

/// The parser that has read the value bounds the recursion.
fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Asks instances of one version until one answers. `None` if they serve no calls.
async fn schema_of(
    client: &Client,
    instances: &[&ServiceInstance],
    limit: Duration,
    output: Output,
) -> Result<Option<Schema>> {
    let (mut failures, mut without_schema) = (Vec::new(), None);
    for instance in instances {
        match client.describe(instance, limit).await {
            Ok(description) => return Ok(Some(description.schema.unwrap_or_default())),
            Err(CallError::NoProvider { .. }) => {}
            // Its SDK cannot describe it, or it is behind an uplink.
            Err(CallError::Refused(Refusal::Unavailable(_))) => without_schema = Some(Schema::default()),
            Err(CallError::Decode(reason)) => {
                output.say(clean(&format!("{} has no types, as its schema cannot be read: {reason}", instance.name)));
                return Ok(Some(Schema::default()));
            }
            Err(error) if failures.len() + 1 == MAX_FAILURES => bail!(error),
            Err(error) => failures.push(error),
        }
    }
    failures.pop().map_or(Ok(without_schema), |error| Err(error).context("no instance has described it"))
}
