//! Writes the plain publishes of all clients of this node to their streams.
//!
//! It works in *rounds*: all that has arrived during one write goes into the next. With one round open at a time, no
//! failure can change the order, and the log remembers one writer for the node, however many connections it has.

mod backlog;
mod write;

use std::sync::Arc;

use sinew_connection::{clock, sleep_until};

use self::backlog::Backlog;
use self::write::PlainWriter;
use super::context::Context;

/// Never returns.
pub(super) async fn run(context: Arc<Context>) {
    let intake = context.pubsub.intake();
    let failures = &context.local.metrics.failures;
    let mut backlog = Backlog::new(intake);
    let mut writer = PlainWriter::new(&context);
    loop {
        let round = backlog.next_round(clock::now());
        if round.is_empty() {
            intake.set_stalled(false);
            tokio::select! {
                () = intake.filled() => {}
                () = sleep_until(backlog.retry_at()) => {}
            }
            continue;
        }

        let outcomes = writer.write(round).await;
        if outcomes.iter().any(|(_, outcome)| outcome.is_full()) {
            failures.note(clock::now());
        }
        backlog.conclude(outcomes, clock::now());
        intake.set_stalled(false);
    }
}
