use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::Stream;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use sinew_wire::{Control, LookupReport, PeerId, ServiceSummaryRow};

use crate::client::Client;
use crate::error::services::ListError;
use crate::state::Shared;

impl Client {
    /// Lists the services of the realm that the node knows, sorted by name. [`Client::services_report`] also says
    /// whether these are all.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::ListError> {
    /// let mut services = client.services();
    /// while let Some(row) = services.next().await? {
    ///     println!("{}: {} at {} nodes", row.name, row.instances, row.nodes);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn services(&self) -> Services {
        Services { rows: pages(Arc::clone(self.shared())).boxed(), _client: self.clone() }
    }

    /// Lists the services, and names the nodes whose services may be missing. It waits up to 2 s for the services of a
    /// node that has just joined. Cancel safe.
    ///
    /// # Errors
    /// [`ListError::Closed`].
    pub async fn services_report(&self) -> Result<ServicesReport, ListError> {
        // A node may return or fail while the pages are read.
        let mut missing = self.unlisted_nodes().await?;
        let services = self.services().all().await?;
        missing.extend(self.unlisted_nodes().await?);

        missing.sort_unstable();
        missing.dedup();
        Ok(ServicesReport { services, complete: missing.is_empty(), missing })
    }

    async fn unlisted_nodes(&self) -> Result<Vec<PeerId>, ListError> {
        let ask = |request| Control::Lookup { request, name: LookupReport::ANY_SERVICE.to_owned(), deadline_ms: 0 };
        let read = |reply| match reply {
            Control::LookupReported { report, .. } => Some(report.missing),
            _ => None,
        };

        let shared = self.shared();
        let missing = shared.query(&shared.lookup_permits, ask, read).await;
        missing.ok_or_else(|| shared.end_error(ListError::Closed, |_| ListError::Denied))
    }
}

/// The result of [`Client::services_report`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServicesReport {
    /// Sorted by name.
    pub services: Vec<ServiceSummaryRow>,
    /// Nodes that may have further services or instances, as in [`LookupReport::missing`](crate::LookupReport::missing).
    pub missing: Vec<PeerId>,
    /// Whether no node is missing.
    pub complete: bool,
}

/// A [`Stream`] of the realm's services, sorted by name.
///
/// Pages are fetched as the stream is read. Changes during the listing may or may not appear in it.
pub struct Services {
    rows: BoxStream<'static, Result<ServiceSummaryRow, ListError>>,
    /// It keeps the client connected.
    _client: Client,
}

impl Services {
    /// Returns the next service, or `None` after the last. Waits while the client is disconnected. Cancel safe.
    ///
    /// # Errors
    /// [`ListError::Closed`].
    pub async fn next(&mut self) -> Result<Option<ServiceSummaryRow>, ListError> {
        self.rows.next().await.transpose()
    }

    /// Collects the remaining services.
    ///
    /// # Errors
    /// [`ListError::Closed`].
    pub async fn all(self) -> Result<Vec<ServiceSummaryRow>, ListError> {
        self.rows.try_collect().await
    }
}

impl Stream for Services {
    type Item = Result<ServiceSummaryRow, ListError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.rows.poll_next_unpin(cx)
    }
}

debug_fields!(Services);

fn pages(shared: Arc<Shared>) -> impl Stream<Item = Result<ServiceSummaryRow, ListError>> + Send {
    let pages = stream::try_unfold(Some(None::<String>), move |after| {
        let shared = Arc::clone(&shared);
        async move {
            let Some(after) = after else { return Ok(None) };
            let ask = |request| Control::ListServices { request, after: after.clone() };
            let read = |reply| {
                if let Control::ServicePage { services: rows, more, .. } = reply { Some((rows, more)) } else { None }
            };
            let ended = || shared.end_error(ListError::Closed, |_| ListError::Denied);
            let (rows, more) = shared.query(&shared.lookup_permits, ask, read).await.ok_or_else(ended)?;
            let last = rows.last().map(|row| row.name.clone());
            // Stop if the page made no progress.
            let has_more = more && last.as_ref().is_some_and(|last| after.as_ref().is_none_or(|after| last > after));
            let rows = stream::iter(rows.into_iter().map(Ok));
            Ok(Some((rows, has_more.then_some(last))))
        }
    });
    pages.try_flatten()
}
