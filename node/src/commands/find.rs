//! Searches services by their descriptions.

use futures::TryFutureExt;
use serde_json::{Map, Value, json};
use sinew_client::{FindError, FoundService, Reconnect};

use super::connect::{close_on_error, connect, within};
use super::partial::{incomplete, marked};
use super::table::Listing;
use crate::cli::{Common, Find};
use crate::exit::{Code, failure};
use crate::output::Output;

/// The metadata key of a sample argument.
const EXAMPLE: &str = "example";

pub(crate) async fn run(find: Find, common: Common, output: Output) -> anyhow::Result<Code> {
    let client = connect(&common, "sinew find", Reconnect::never()).await?;
    let search = client.find_with_wait(find.words.join(" "), find.wait).map_err(with_code);
    let work = async {
        let found = within(common.timeout().saturating_add(find.wait), "find", search).await?;
        let nothing = "no service fits these words; try others, or list all services: sinew svc ls";
        let listing = Listing { head: ["NAME", "FIT", "ABOUT"], nothing };
        let is_partial = found.missing > 0;
        let shown = found.services.iter().take(find.limit.into());
        listing.print(output, shown, |one| marked(row(one), is_partial), |one| cells(one))?;

        if is_partial {
            let reason = "the result may be incomplete: not all nodes answered in time; try a longer --wait";
            incomplete(reason.to_owned(), find.stale, output)?;
        }
        client.close().await?;
        Ok(if found.services.is_empty() { Code::NobodyThere } else { Code::Ok })
    };
    close_on_error(std::slice::from_ref(&client), work).await
}

fn with_code(error: FindError) -> anyhow::Error {
    let code = match error {
        FindError::Question(_) => Code::Usage,
        FindError::TimedOut(_) => Code::TimedOut,
        FindError::Refused(sinew_client::Refusal::Denied(_)) => Code::Denied,
        FindError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    };
    failure(code, error.to_string())
}

fn cells(service: &FoundService) -> [String; 3] {
    let example = service.metadata.iter().rfind(|(key, _)| key == EXAMPLE);
    let example = example.map(|(_, argument)| format!(" (example: {argument})")).unwrap_or_default();
    [service.name.clone(), format!("{:.2}", service.fit), format!("{}{example}", service.about)]
}

fn row(service: &FoundService) -> Value {
    let FoundService { name, about, fit, instances, metadata, .. } = service;
    let metadata: Map<_, _> = metadata.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
    json!({ "name": name, "about": about, "fit": fit, "instances": instances, "metadata": metadata })
}
