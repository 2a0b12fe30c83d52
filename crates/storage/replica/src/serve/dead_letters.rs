//! Takes the default limits off the dead letters of a log in format 8. From format 9 on they have none.

use std::sync::Arc;

use sinew_stream::Item;
use sinew_wire::stream::Operation;

use super::local::Local;

/// Looks whenever the streams or the leader have changed.
pub(super) async fn run(local: Arc<Local>) {
    let mut streams = local.topics_changed.subscribe();
    streams.mark_changed();

    while streams.changed().await.is_ok() {
        let Some(config) = local.state.read().lasting_dead_letters() else { continue };

        // If this fails, another node leads, and does the same.
        if let Ok(applied) = local.propose(&Item::Unnumbered(local.log.node(), Operation::Update(config)), &[]) {
            let _outcome = applied.await;
        }
    }
}
