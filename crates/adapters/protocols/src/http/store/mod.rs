//! The paths of streams, buckets and queues.

mod append;
mod dead;
mod jobs;
mod keys;
mod log;
mod pages;
mod replay;
mod stored;
mod streams;

use axum::response::Response;

pub(super) use self::append::{is_store_topic, publish};
use self::log::Log;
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
    let log = &Log::of(session)?;
    match action {
        StoreAction::ListStreams => streams::list(log, asked).await,
        StoreAction::GetStream => streams::show(log, asked).await,
        StoreAction::CreateStream => streams::create(log, asked).await,
        StoreAction::ChangeStream => streams::change(log, asked).await,
        StoreAction::RemoveStream => streams::remove(log, asked).await,
        StoreAction::ListMessages => pages::messages(log, asked).await,
        StoreAction::ListConsumers => streams::consumers(log, asked).await,
        StoreAction::RemoveConsumer => streams::remove_consumer(log, asked).await,
        StoreAction::ListKeys => keys::list(log, asked).await,
        StoreAction::GetKey => keys::get(log, asked).await,
        StoreAction::PutKey => keys::write(log, asked, false).await,
        StoreAction::DeleteKey => keys::write(log, asked, true).await,
        StoreAction::Push => jobs::push(log, asked).await,
        StoreAction::Take => tokio::select! {
            taken = jobs::take(log, asked) => taken,
            reason = session.closed() => Err(reason.into()),
        },
        StoreAction::Acknowledge => jobs::acknowledge(log, asked).await,
        StoreAction::ListDeadLetters => dead::list(log, asked).await,
        StoreAction::Requeue => dead::requeue(log, asked).await,
        StoreAction::DropDeadLetter => dead::discard(log, asked).await,
    }
}
