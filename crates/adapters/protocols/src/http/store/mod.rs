//! The paths of streams, buckets and queues.

mod append;
mod conditions;
mod dead;
mod jobs;
mod keys;
mod open;
mod pages;
mod replay;
mod schedules;
mod stale;
mod stored;
mod streams;
mod transaction;

use axum::response::Response;

pub(super) use self::append::{is_store_topic, publish};
pub(super) use self::conditions::has_condition;
use self::open::open;
pub(super) use self::replay::{replay, watch};
use super::asked::Asked;
use super::error::HttpError;
use super::routes::StoreAction;
use crate::session::ClientSession;

pub(super) async fn respond(
    action: StoreAction,
    session: &mut ClientSession,
    asked: Asked,
) -> Result<Response, HttpError> {
    let store = &open(session)?;
    let context = &session.shared_context();
    match action {
        StoreAction::ListStreams => streams::list(store, asked).await,
        StoreAction::GetStream => streams::show(store, asked).await,
        StoreAction::CreateStream => streams::create(store, asked).await,
        StoreAction::ChangeStream => streams::change(store, asked).await,
        StoreAction::RemoveStream => streams::remove(store, asked).await,
        StoreAction::ListMessages => pages::messages(store, asked).await,
        StoreAction::ListConsumers => streams::consumers(store, asked).await,
        StoreAction::RemoveConsumer => streams::remove_consumer(store, asked).await,
        StoreAction::ListSchedules => schedules::list(store, asked).await,
        StoreAction::RemoveSchedule => schedules::remove(store, asked).await,
        StoreAction::ListKeys => keys::list(store, asked).await,
        StoreAction::GetKey => keys::get(store, context, asked).await,
        StoreAction::PutKey => keys::write(store, context, asked, false).await,
        StoreAction::DeleteKey => keys::write(store, context, asked, true).await,
        StoreAction::Commit => transaction::commit(store, context, asked).await,
        StoreAction::Push => jobs::push(store, context, asked).await,
        StoreAction::Take => tokio::select! {
            taken = jobs::take(store, context, asked) => taken,
            reason = session.closed() => Err(reason.into()),
        },
        StoreAction::Acknowledge => jobs::acknowledge(store, asked).await,
        StoreAction::ListJobs => jobs::list(store, asked).await,
        StoreAction::CancelJob => jobs::cancel(store, asked).await,
        StoreAction::ListDeadLetters => dead::list(store, asked).await,
        StoreAction::Requeue => dead::requeue(store, asked).await,
        StoreAction::DropDeadLetter => dead::discard(store, asked).await,
    }
}
