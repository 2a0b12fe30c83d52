//! Announcing and finding services.

use pyo3::prelude::*;
use sinew_client::{LookupError, LookupReport, Service, ServiceEvent};

use crate::arguments::{Options, configure, flag, metadata, time, unknown};
use crate::calls::missing_nodes;
use crate::client::Client;
use crate::failure::Failure;
use crate::lease::Offer;
use crate::operation::Operation;
use crate::source::Source;
use crate::value::{made, value};

#[pyfunction]
pub(crate) fn announce(client: &Client, name: &str, options: &Options<'_>) -> PyResult<Operation> {
    let service = configure(Service::new(name), options, |service, option, given| match option {
        "ttl" => Ok(service.ttl(time(given)?)),
        "about" => Ok(service.about(given.extract::<&str>()?)),
        "show_login" => flag(service, given, Service::show_login),
        "metadata" => {
            Ok(metadata(given)?.into_iter().fold(service, |service, (key, text)| service.metadata(key, text)))
        }
        _ => unknown(),
    })?;
    client.operation(|client| async move { Ok(Offer::Announced(client.announce(service).await?).into_lease()) })
}

#[pyfunction]
pub(crate) fn lookup(client: &Client, name: String, timeout: &Bound<'_, PyAny>) -> PyResult<Operation> {
    let deadline = time(timeout)?;
    client.operation(|client| async move {
        match client.lookup_marked(&name, deadline).await {
            Ok(report) => Ok(value(report_row(report))),
            Err(error @ (LookupError::NotFound | LookupError::NoPeers)) => {
                Err(Failure::from(error).followed_by(&missing_nodes(&client, &name).await))
            }
            Err(error) => Err(error.into()),
        }
    })
}

#[pyfunction]
pub(crate) fn lookup_report(client: &Client, name: String, timeout: &Bound<'_, PyAny>) -> PyResult<Operation> {
    let deadline = time(timeout)?;
    client.operation(|client| async move { Ok(value(report_row(client.lookup_report(name, deadline).await?))) })
}

/// The instances, the missing nodes, and whether the result is complete.
fn report_row(report: LookupReport) -> (Vec<InstanceRow>, Vec<String>, bool) {
    let missing = report.missing.iter().map(ToString::to_string).collect();
    (instance_rows(report.providers), missing, report.complete)
}

type InstanceRow = (String, String, String, String, Vec<(String, String)>, u64);

fn instance_rows(instances: Vec<sinew_client::ServiceInstance>) -> Vec<InstanceRow> {
    let instances = instances.into_iter();
    instances
        .map(|of| (of.name, of.node.to_string(), of.provider.to_string(), of.region, of.metadata, of.instance))
        .collect()
}

/// Gives the services, and the ids of the missing nodes.
#[pyfunction]
pub(crate) fn services_report(client: &Client) -> PyResult<Operation> {
    client.operation(|client| async move {
        let report = client.services_report().await?;
        let rows: Vec<_> = report.services.into_iter().map(|of| (of.name, of.instances, of.nodes)).collect();
        Ok(value((rows, report.missing.iter().map(ToString::to_string).collect::<Vec<_>>())))
    })
}

/// Gives the matches, and the number of nodes that did not answer.
#[pyfunction]
pub(crate) fn find(client: &Client, question: String, wait: &Bound<'_, PyAny>) -> PyResult<Operation> {
    let wait = time(wait)?;
    client.operation(|client| async move {
        let found = client.find_with_wait(question, wait).await?;
        let rows = found.services.into_iter().map(|of| (of.name, of.about, of.fit, of.instances, of.metadata));
        Ok(value((rows.collect::<Vec<_>>(), found.missing)))
    })
}

/// Gives a source of names with their numbers of instances. An empty tuple says that the list starts again.
#[pyfunction]
pub(crate) fn watch_services(client: &Client, prefix: String) -> PyResult<Operation> {
    client.operation(|client| async move {
        let watch = client.watch_services(prefix).await?;
        Ok(made(|_| {
            Source::unfold(watch, |mut watch| async move {
                let item = match watch.next().await {
                    Some(ServiceEvent::Changed { name, instances }) => Some(Ok(value((name, instances)))),
                    Some(_) => Some(Ok(value(()))),
                    None => watch.end_reason().map(|reason| Err(reason.into())),
                };
                (item, watch)
            })
        }))
    })
}

/// Gives the numbers of nodes that have confirmed the subscriptions, and that have not.
#[pyfunction]
pub(crate) fn settle(client: &Client, timeout: &Bound<'_, PyAny>) -> PyResult<Operation> {
    let deadline = time(timeout)?;
    client.operation(|client| async move {
        let settled = client.settle(deadline).await?;
        Ok(value((settled.nodes, settled.missing)))
    })
}
