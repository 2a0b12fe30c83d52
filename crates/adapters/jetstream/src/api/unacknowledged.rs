//! Decides where a consumer without acknowledgements and without a durable name is kept.

use sinew_access::{Operation, Target};
use sinew_topic::Pattern;
use sinew_wire::stream::{Rejection, Start, StreamDetails};

use super::call::Call;
use crate::deliver::check_room;
use crate::format::consumer::ConsumerConfig;

pub(super) enum Placed {
    InLog,
    /// The caller has to add it as a reader.
    OnNode,
    /// Another client has just created one of its name.
    ByAnother,
}

/// Puts it into the log, where it outlives this node, unless its client replaces it by itself. Reading needs neither
/// room in the log nor the right to consume, so a client that lacks them gets a reader.
pub(super) async fn place(
    call: &Call<'_>,
    stream: &StreamDetails,
    config: &ConsumerConfig,
    start: Start,
) -> Result<Placed, Rejection> {
    if config.is_ordered() || config.is_listing() || !may_consume(call, stream, config) {
        return Ok(Placed::OnNode);
    }

    let defined = match check_room(stream) {
        Ok(()) => call.log.store.execute(config.operation(stream, config.definition(start))).await,
        full => full,
    };
    match defined {
        Ok(()) => {
            call.port.reconfigured.send_replace(());
            Ok(Placed::InLog)
        }
        Err(Rejection::Conflict(_)) => Ok(Placed::ByAnother),
        // It may be in the log all the same.
        Err(unknown @ Rejection::Unavailable(_)) => Err(unknown),
        Err(reason) => {
            let stream = &stream.config.name;
            tracing::warn!(stream, consumer = config.name, %reason, "a consumer will not outlive this node");
            Ok(Placed::OnNode)
        }
    }
}

/// Records no denial.
fn may_consume(call: &Call<'_>, stream: &StreamDetails, config: &ConsumerConfig) -> bool {
    let permit = call.log.store.permit();
    let consumer = config.reference(stream);
    let topics: Vec<_> = consumer.topics.iter().filter_map(|topic| Pattern::parse(topic).ok()).collect();
    let target =
        Target { topics: &topics, consumer: &consumer.name, is_jetstream: true, ..Target::stream(&consumer.stream) };
    permit.is_unrestricted() || permit.permissions().grants(Operation::AddConsumer, Target { is_own: true, ..target })
}
