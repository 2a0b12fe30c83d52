//! All instances of a service, also if they do not fit into the answer to one lookup.

use std::time::Duration;

use sinew_client::{Client, LookupError, LookupReport, Refusal, ServiceInstance};
use sinew_wire::PeerId;

/// The first page has already waited for the silent nodes.
const LATER_PAGE_TIMEOUT: Duration = Duration::from_millis(500);

/// The instances that were found, and what they may lack.
#[derive(Debug, Default)]
pub(super) struct Pool {
    instances: Vec<ServiceInstance>,
    missing: Vec<PeerId>,
    is_partial: bool,
}

impl Pool {
    /// Reads the pages of the lookup, which are ordered by instance number. Each page may take `limit`.
    pub(super) async fn look_up(client: &Client, name: &str, limit: Duration) -> Result<Self, LookupError> {
        let mut pool = Self::default();
        let mut next = Some(0);

        while let Some(from) = next {
            let limit = if pool.missing.is_empty() { limit } else { limit.min(LATER_PAGE_TIMEOUT) };
            next = match client.lookup_report(format!("$from.{from}.{name}"), limit).await {
                // A node before release 0.3.0 has no pages, and the longest names leave no room for the number.
                Err(LookupError::Name(_) | LookupError::Refused(Refusal::Reserved)) => {
                    let LookupReport { providers, missing, complete, .. } = client.lookup_report(name, limit).await?;
                    return Ok(Self { instances: providers, missing, is_partial: !complete });
                }
                page => pool.add(from, page?),
            };
        }
        Ok(pool)
    }

    /// Returns the number at which the next page starts.
    fn add(&mut self, from: u64, page: LookupReport) -> Option<u64> {
        let LookupReport { mut providers, mut missing, complete, .. } = page;
        missing.retain(|node| !self.missing.contains(node));
        self.missing.extend(missing);

        let next = match providers.last().filter(|_| !complete).map(|one| one.instance) {
            // A client can announce a name several times, so the page may have ended within its last number.
            Some(last) if last > from => {
                providers.retain(|one| one.instance < last);
                Some(last)
            }
            _ => {
                self.is_partial |= !complete;
                from.checked_add(1).filter(|_| !complete && !providers.is_empty())
            }
        };
        self.instances.extend(providers);
        next
    }

    pub(super) fn into_instances(self) -> Vec<ServiceInstance> {
        self.instances
    }

    /// Why the realm may have further instances. `None` if these are all.
    pub(super) fn doubt(&self) -> Option<String> {
        if self.missing.is_empty() {
            return self.is_partial.then(|| "a node has not listed all of its instances".to_owned());
        }
        let nodes: Vec<_> = self.missing.iter().map(|node| node.short().to_string()).collect();
        Some(format!("nodes are missing: {}", nodes.join(", ")))
    }
}
