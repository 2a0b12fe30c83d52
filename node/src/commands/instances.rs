//! The instances of one service: `sinew svc get` and `sinew svc weight`.

use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use serde_json::{Value, json};
use sinew_client::{CallError, Client, Description, LookupError, Schema, ServiceInstance};
use sinew_wire::rollout::WEIGHT;

use super::call::{find_instance, name_missing_nodes};
use super::partial::{incomplete, marked};
use super::pool::Pool;
use super::table::Listing;
use crate::cli::Common;
use crate::exit::{Code, call_code, failure};
use crate::human::clean;
use crate::output::Output;

/// A frozen instance must not hold up the list of the others for long.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How many instances are asked at once. A client may have only so many open calls.
const CONCURRENCY: usize = 256;

/// An instance, and what it says about itself.
struct Described<'a> {
    instance: &'a ServiceInstance,
    description: Result<Description, CallError>,
}

pub(super) async fn get(
    client: &Client,
    name: &str,
    accepts_stale: bool,
    common: &Common,
    output: Output,
) -> anyhow::Result<Code> {
    let begun = Instant::now();
    let limit = DESCRIBE_TIMEOUT.min(common.timeout());

    // Only a plain lookup says why it has found nothing.
    match client.lookup_within(name, common.timeout()).await {
        Ok(_) => {}
        Err(error @ (LookupError::NotFound | LookupError::NoPeers)) => {
            output.error(format_args!("{name}: {error}"));
            name_missing_nodes(client, name, output).await;
            return Ok(Code::NobodyThere);
        }
        Err(error) => return Err(error.into()),
    }
    let pool = Pool::look_up(client, name, common.timeout().saturating_sub(begun.elapsed()).max(limit)).await?;
    let (doubt, instances) = (pool.doubt(), pool.into_instances());

    let describe = async |instance| Described { instance, description: client.describe(instance, limit).await };
    let asked: Vec<_> = instances.iter().map(describe).collect();
    let described: Vec<_> = stream::iter(asked).buffered(CONCURRENCY).collect().await;

    let head = ["INSTANCE", "HOST", "VERSION", "WEIGHT", "HEALTH", "PROVIDER", "NODE", "REGION", "METADATA"];
    let listing = Listing { head, nothing: "nobody provides it" };
    listing.print(output, &described, |one| marked(one.row(), doubt.is_some()), |one| one.cells())?;
    if !output.is_json() {
        print_schemas(&described, output)?;
    }
    for one in described.iter().filter(|one| one.is_procedure()) {
        if let Err(error) = &one.description {
            output.say(format_args!("instance {} has not described itself: {error}", one.instance.instance));
        }
    }

    match doubt {
        Some(doubt) => incomplete(format!("{name} may have further instances: {doubt}"), accepts_stale, output),
        None if instances.is_empty() => Ok(Code::NobodyThere),
        None => Ok(Code::Ok),
    }
}

/// Prints each schema once for each version that offers it.
fn print_schemas(described: &[Described<'_>], output: Output) -> std::io::Result<()> {
    let mut shown = Vec::new();
    for one in described {
        let Some(offered) = one.schema().map(|schema| (one.instance.version(), schema)) else { continue };
        if shown.contains(&offered) {
            continue;
        }
        shown.push(offered);

        let (version, schema) = offered;
        let title = version.map_or_else(|| "Schema:".to_owned(), |version| format!("Schema of version {version}:"));
        let text = format!("\n{title}\n{:#}", json!(schema));
        output.result(&Value::Null, text.lines().map(clean).collect::<Vec<_>>().join("\n"))?;
    }
    Ok(())
}

impl Described<'_> {
    /// False if it is only announced, or has just left.
    const fn is_procedure(&self) -> bool {
        !matches!(self.description, Err(CallError::NoProvider { .. }))
    }

    fn schema(&self) -> Option<&Schema> {
        self.description.as_ref().ok()?.schema.as_ref()
    }

    fn cells(&self) -> [String; 9] {
        let instance = self.instance;
        let row = self.row();
        let absent = if self.description.is_err() && self.is_procedure() { "?" } else { "-" };
        let told = |key: &str| row[key].as_str().unwrap_or(absent).to_owned();
        let others = instance.metadata.iter().filter(|(key, _)| key != WEIGHT);
        let metadata: Vec<_> = others.map(|(key, value)| format!("{key}={value}")).collect();

        [
            instance.instance.to_string(),
            told("host"),
            instance.version().unwrap_or("-").to_owned(),
            if self.is_procedure() { instance.weight().to_string() } else { "-".to_owned() },
            told("health"),
            instance.provider.to_string(),
            instance.node.to_string(),
            instance.region.clone(),
            metadata.join(" "),
        ]
    }

    fn row(&self) -> Value {
        let instance = self.instance;
        let metadata: serde_json::Map<String, Value> =
            instance.metadata.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        let told = json!(self.description.as_ref().ok());
        json!({
            "name": instance.name,
            "provider": instance.provider.to_string(),
            "node": instance.node.to_string(),
            "instance": instance.instance.to_string(),
            "region": instance.region,
            "ttl_ms": instance.ttl_ms,
            "metadata": metadata,
            "version": instance.version(),
            "weight": self.is_procedure().then(|| instance.weight()),
            "host": told["host"],
            "health": told["health"],
            "schema": told["schema"],
        })
    }
}

/// The instances whose weight is to change.
pub(super) enum Selection {
    Instance(String),
    Version(String),
}

pub(super) async fn set_weight(
    client: &Client,
    name: &str,
    selection: &Selection,
    weight: u16,
    common: &Common,
    output: Output,
) -> anyhow::Result<Code> {
    let (instances, doubt) = match selection {
        Selection::Instance(id) => (vec![find_instance(client, name, id, common.timeout()).await?], None),
        Selection::Version(version) => {
            let pool = Pool::look_up(client, name, common.timeout()).await?;
            let (doubt, mut instances) = (pool.doubt(), pool.into_instances());
            instances.retain(|one| one.version() == Some(version));
            if instances.is_empty() && doubt.is_none() {
                return Err(failure(Code::NobodyThere, format!("{name} has no instance of version {version}")));
            }
            (instances, doubt)
        }
    };

    let asked: Vec<_> = instances.iter().map(|instance| client.set_weight(instance, weight)).collect();
    let results: Vec<_> = stream::iter(asked).buffered(CONCURRENCY).collect().await;
    let mut code = Code::Ok;
    for (instance, result) in instances.iter().zip(results) {
        let (number, before) = (instance.instance.to_string(), instance.weight());
        match result {
            Ok(()) => output.result(
                &json!({ "name": name, "instance": number, "weight": weight, "before": before }),
                format!("instance {number} of {name} has the weight {weight}, and had {before}"),
            )?,
            Err(error) => {
                output.error(format_args!("instance {number} of {name}: {error}"));
                code = call_code(&error);
            }
        }
    }

    if let Some(doubt) = doubt {
        output.error(format_args!("{name} may have instances whose weight is unchanged: {doubt}"));
        return Ok(Code::Failure);
    }
    Ok(code)
}
