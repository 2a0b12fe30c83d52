//! Where an ordered consumer or a watch goes on when its client creates it again.
//!
//! Clients repeat a refused creation forever, and their applications never hear of it. So a position that the stream no
//! longer has is moved back instead of being refused.

use sinew_wire::stream::{Rejection, Scope, Start, StreamDetails, StreamKind};

use crate::log::Log;

/// The start in place of `from`, if the stream was restored or created again since the client got there.
pub(super) async fn set_back(
    log: &Log,
    stream: &StreamDetails,
    scope: &Scope,
    from: u64,
) -> Result<Option<Start>, Rejection> {
    let name = &stream.config.name;
    if from <= stream.last.0 + 1 {
        let page = log.store.scan(&log.store.scan_of(scope.clone(), Start::Seq(from))).await?.page;
        if page.missed_on_resuming(name).is_ok() {
            return Ok(None);
        }
    }

    tracing::info!(
        client = &*log.client,
        stream = name,
        from,
        "a consumer starts again: its stream lacks its position"
    );
    if stream.config.kind == StreamKind::Bucket {
        return Ok(Some(Start::Last));
    }
    let restored = log.store.last_restored(name).await?;
    Ok(Some(restored.map_or(Start::First, |seq| Start::Seq(seq + 1))))
}
