//! Serves a declared procedure.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_wire::CachePolicy;

use super::error::HandlerError;
use super::procedure::Procedure;
use crate::client::Client;
use crate::error::services::AnnounceError;
use crate::schema::Schema;
use crate::serve::builder::ServeBuilder;
use crate::serve::request::Request;
use crate::serve::response::Response;
use crate::serve::serving::Serving;

impl<A, R, E> Procedure<A, R, E> {
    /// Returns a builder for serving the procedure, as [`Client::serve`] does.
    pub fn serve(self, client: &Client) -> ProcedureServer<A, R, E> {
        ProcedureServer { procedure: self, builder: client.serve(self.name()) }
    }
}

/// The options for serving a [`Procedure`]. Created by [`Procedure::serve`].
#[must_use = "does nothing until it has a handler"]
pub struct ProcedureServer<A, R, E> {
    procedure: Procedure<A, R, E>,
    builder: ServeBuilder,
}

impl<A, R, E> ProcedureServer<A, R, E> {
    forward_options! {
        ServeBuilder:
        concurrency(calls: u32);
        batch_wait(wait: Duration);
        ttl(ttl: Duration);
        metadata(key: impl Into<String>, value: impl Into<String>);
        version(version: impl Into<String>);
        weight(weight: u16);
        schema(schema: Schema);
        about(sentence: impl AsRef<str>);
        idempotent();
        cache(policy: CachePolicy);
    }

    /// Offers the [schema](Schema::of) of the argument and the result. It needs the feature `schemars`.
    #[cfg(feature = "schemars")]
    pub fn described(self) -> Self
    where
        A: schemars::JsonSchema,
        R: schemars::JsonSchema,
    {
        self.schema(Schema::of::<A, R>())
    }
}

impl<A: DeserializeOwned + 'static, R: Serialize + 'static, E: Serialize + 'static> ProcedureServer<A, R, E> {
    /// Serves the procedure. The handler gets the argument, and the [`Request`] with the caller's login, the deadline
    /// and the headers. An argument that cannot be parsed gets application error 400.
    ///
    /// Otherwise it behaves like [`ServeBuilder::handler`].
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn handler<F, Fut>(self, handler: F) -> Result<Serving, AnnounceError>
    where
        F: Fn(A, Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError<E>>> + Send + 'static,
    {
        let code = self.procedure.error_code;
        let handler = move |request: Request| {
            let argument = request.argument();
            let started = argument.map(|argument| handler(argument, request));

            async move {
                let handling = started?;
                Response::json(&handling.await.map_err(|error| error.encode(code))?)
            }
        };
        self.builder.handler(handler).await
    }

    /// Serves the procedure in batches of up to `size` calls, as [`ServeBuilder::batch_handler`] does. An argument that
    /// cannot be parsed gets application error 400, and joins no batch.
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn batch_handler<F, Fut>(self, size: u32, handler: F) -> Result<Serving, AnnounceError>
    where
        A: Send,
        F: Fn(Vec<(A, Request)>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Vec<Result<R, HandlerError<E>>>, HandlerError<E>>> + Send + 'static,
    {
        let code = self.procedure.error_code;
        let handler = move |calls| {
            let handling = handler(calls);
            async move {
                let outcomes = handling.await.map_err(|error| error.encode(code))?.into_iter();
                Ok(outcomes.map(|outcome| Response::json(&outcome.map_err(|error| error.encode(code))?)).collect())
            }
        };
        self.builder.serve_batches(size, |request| Ok((request.argument()?, request)), handler).await
    }

    /// Like [`ProcedureServer::handler`], but passes a clone of `shared` to each call.
    ///
    /// # Errors
    /// As [`Client::announce`].
    pub async fn handler_with<S, F, Fut>(self, shared: S, handler: F) -> Result<Serving, AnnounceError>
    where
        S: Clone + Send + Sync + 'static,
        F: Fn(S, A, Request) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, HandlerError<E>>> + Send + 'static,
    {
        self.handler(move |argument, request| handler(shared.clone(), argument, request)).await
    }
}

debug_fields!(ProcedureServer<A, R, E>, procedure);
