//! Tells the operator what a revocation has done to the realm's schedules.

use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use sinew_access::List;
use sinew_client::streams::{Rejection, ScheduleInfo, StreamError, StreamKind};
use sinew_client::{Client, Reconnect};
use tokio::time::timeout;

use crate::commands::connect::CLOSE_TIMEOUT;
use crate::exit::words;
use crate::human::clean;
use crate::operator::change::Operator;

/// The longest wait for one answer. The revocation is in force already, and must also be possible without the store.
const PATIENCE: Duration = Duration::from_secs(5);

/// The streams whose schedules are listed at once.
const PARALLEL: usize = 16;

/// A schedule with the name of its stream.
type Row = (String, ScheduleInfo);

/// Names the schedules that the revocations since the list `before` have paused, and counts those that no revocation can
/// pause. Returns the same as JSON, or null if the store cannot be asked.
pub(super) async fn report(operator: &Operator, before: &List) -> Value {
    let say = |text: String| operator.output.say_always(clean(&text));
    let rows = match fetch(operator).await {
        Ok(rows) => rows,
        Err(error) => {
            let cause = words(&error);
            say(format!("cannot tell which schedules are paused ({cause}); look later with `sinew queue schedules`"));
            return Value::Null;
        }
    };

    // A repeated command revokes nothing new, and then names all that are paused.
    let is_repeat = before.diff(operator.session.signed().list()).iter().all(|it| !it.id.starts_with("revoked."));
    let is_new = |subject: &String| is_repeat || before.get(&format!("revoked.{subject}")).is_none();

    let is_named = |it: &ScheduleInfo| it.is_paused() && it.revocation.as_ref().is_some_and(is_new);
    let paused: Vec<_> = rows.iter().filter(|(_, schedule)| is_named(schedule)).collect();
    for (stream, ScheduleInfo { name, owner, .. }) in &paused {
        let owner = owner.as_ref().map(|owner| format!(", set by {owner}")).unwrap_or_default();
        say(format!("paused the schedule {name} of {stream}{owner}"));
    }
    if !paused.is_empty() {
        say("to resume a schedule, set it again under another login; to remove it: sinew queue unschedule".to_owned());
    }

    let without_owner = rows.iter().filter(|(_, schedule)| !schedule.is_paused() && schedule.owner.is_none()).count();
    match without_owner {
        0 => {}
        1 => say("1 schedule has no owner and keeps firing; review it with `sinew queue schedules`".to_owned()),
        count => {
            say(format!("{count} schedules have no owner and keep firing; review them with `sinew queue schedules`"))
        }
    }

    let describe =
        |(stream, schedule): &&Row| json!({ "queue": stream, "name": schedule.name, "owner": schedule.owner });
    let paused: Value = paused.iter().map(describe).collect();
    json!({ "paused": paused, "without_owner": without_owner })
}

async fn fetch(operator: &Operator) -> Result<Vec<Row>> {
    let connector = &operator.session.connector;
    let patience = connector.timeout.min(PATIENCE);

    let builder = Client::builder()
        .ignore_environment()
        .name(format!("sinew revoke[{}]", std::process::id()))
        .identity(operator.file.identity()?)
        .server(operator.session.server().to_string())
        .connect_timeout(patience)
        .stream_timeout(patience)
        .reconnect(Reconnect::never());
    let client = builder.connect().await?;

    let rows = all_schedules(&client).await;
    let _the_node_notices_anyway = timeout(CLOSE_TIMEOUT, client.close()).await;
    match rows {
        // Neither a realm without a store nor a node without streams has schedules.
        Err(StreamError::Rejected(Rejection::NoLog)) => Ok(Vec::new()),
        rows => Ok(rows?),
    }
}

async fn all_schedules(client: &Client) -> Result<Vec<Row>, StreamError> {
    let configs = client.streams().await?.into_iter().map(|info| info.config);
    let names: Vec<_> = configs.filter(|config| config.kind != StreamKind::Bucket).map(|config| config.name).collect();

    let rows_of = |name: String| async move {
        match client.stream(&name).schedules().await {
            Ok(schedules) => Ok(schedules.into_iter().map(|schedule| (name.clone(), schedule)).collect()),
            Err(StreamError::Rejected(Rejection::NoSuchStream(_))) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    };
    stream::iter(names).map(rows_of).buffered(PARALLEL).try_concat().await
}
