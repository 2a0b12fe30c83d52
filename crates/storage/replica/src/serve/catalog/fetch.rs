//! Reads the catalog of a replica or of another member.

use bytes::Bytes;
use sinew_wire::stream::{self, CatalogPage, Rejection, Response};
use sinew_wire::{PeerId, codec};

use super::contents::{Contents, Knowledge, Patterns};
use crate::channel::Channel;
use crate::error::LogError;
use crate::log::Log;
use crate::serve::errand::{Answer, Errand, accepted};
use crate::serve::execute::channel_message;
use crate::serve::local::Local;
use crate::serve::route::Router;

type Result<T> = std::result::Result<T, Rejection>;

pub(in crate::serve) enum Source<'a> {
    /// The leader, over a channel that stays open.
    Router(&'a Router),
    Channel(Channel),
}

impl Source<'_> {
    async fn ask(&mut self, errand: Errand) -> Result<(Response, Bytes)> {
        let answer = match self {
            Self::Router(router) => router.ask(errand, Bytes::new()).await,
            Self::Channel(channel) => {
                channel.send_bytes(channel_message(0, &errand, &[])).await?;
                let message = channel.receive_bytes().await?;
                let (_, response, entries) = stream::decode(&message).map_err(LogError::unavailable)?;
                Answer::new(response, message.slice_ref(entries))
            }
        };
        Ok((accepted(answer.response)?, answer.entries))
    }

    async fn page(&mut self, errand: Errand) -> Result<CatalogPage> {
        if let (Response::Catalog(page), _) = self.ask(errand).await? { Ok(page) } else { Err(lost()) }
    }

    /// The version of a current replica's catalog. It waits up to 10 s for another one than `known`.
    pub(in crate::serve) async fn version(&mut self, known: Option<u64>) -> Result<u64> {
        Ok(self.page(Errand::Catalog { known, offset: u64::MAX }).await?.version)
    }

    /// All rows of one version. `errand` asks for those from an offset on.
    async fn rows(&mut self, errand: fn(u64) -> Errand) -> Result<(Contents, u64)> {
        let mut all = self.page(errand(0)).await?;
        while all.has_more {
            let page = self.page(errand(all.rows.len() as u64)).await?;
            if page.version == all.version {
                all.rows.extend(page.rows);
                all.has_more = page.has_more;
            } else {
                all = self.page(errand(0)).await?;
            }
        }
        Ok((Contents::new(Knowledge::Told, all.rows), all.version))
    }

    /// The leader's catalog, and its version.
    pub(super) async fn of_leader(&mut self) -> Result<(Contents, u64)> {
        self.rows(|offset| Errand::Catalog { known: None, offset }).await
    }

    async fn known_patterns(&mut self) -> Result<Contents> {
        let mut contents = Contents::new(Knowledge::Told, Vec::new());
        loop {
            let after = contents.patterns.keys().next_back().cloned().unwrap_or_default();
            let (Response::Done, entries) = self.ask(Errand::KnownTopics { after }).await? else { return Err(lost()) };
            let page: Patterns = codec::decode(&entries).map_err(LogError::unavailable)?;
            if page.is_empty() {
                return Ok(contents);
            }
            contents.patterns.extend(page);
        }
    }
}

/// What a member knows, with or without a replica.
pub(super) async fn of_member(log: &Log, node: PeerId) -> Result<Contents> {
    let mut source = Source::Channel(log.connect(node).await?);
    let mut contents = source.known_patterns().await?;
    contents.add(source.rows(|offset| Errand::KnownRows { offset }).await?.0);
    Ok(contents)
}

/// All rows of the local replica, which include the streams that were redefined so far.
pub(super) fn of_replica(local: &Local) -> Contents {
    let state = local.state.read();
    local.redefined_for_catalog.take();
    let rows = state.catalog_rows().collect();
    drop(state);
    Contents::new(Knowledge::Own, rows)
}

fn lost() -> Rejection {
    Rejection::Unavailable("the replica was lost".to_owned())
}
