//! Writes the plain publishes of all clients of this node to their streams.
//!
//! It works in *rounds*: all that has arrived during one write goes into the next. With one round open at a time, no
//! failure can change the order, and the log remembers one writer for the node, however many connections it has.

mod backlog;
mod write;

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::{clock, sleep_until};
use tokio::time::timeout;

use self::backlog::Backlog;
use self::write::PlainWriter;
use super::context::Context;

/// A round that has had no answer for this long counts as failing. That is longer than a slow disk takes.
const SILENCE: Duration = Duration::from_secs(3);

/// Never returns.
pub(super) async fn run(context: Arc<Context>) {
    let intake = context.pubsub.intake();
    let failures = &context.local.metrics.failures;
    let mut backlog = Backlog::new(intake);
    let mut writer = PlainWriter::new(&context);
    loop {
        writer.close_idle_clients().await;
        let round = backlog.next_round(clock::now());
        if round.is_empty() {
            intake.set_stalled(false);
            tokio::select! {
                () = intake.filled() => {}
                () = sleep_until(backlog.retry_at().into_iter().chain(writer.close_at()).min()) => {}
            }
            continue;
        }

        let mut write = std::pin::pin!(writer.write(round));
        let outcomes = loop {
            if let Ok(outcomes) = timeout(SILENCE, &mut write).await {
                break outcomes;
            }
            intake.set_stalled(true);
            failures.note(clock::now());
        };

        if outcomes.iter().any(|(_, outcome)| outcome.is_full()) {
            failures.note(clock::now());
        }
        backlog.conclude(outcomes, clock::now());
        intake.set_stalled(false);
    }
}
