//! Calls of a declared procedure.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_wire::call::Strategy;
use sinew_wire::{Mark, PeerId, ServiceInstance};

use super::error::ProcedureError;
use super::procedure::Procedure;
use crate::calls::builder::CallBuilder;
use crate::calls::stream::GatheredAnswer;
use crate::client::Client;
use crate::error::calls::CallError;
use crate::json::decode;
use crate::serve::request::Request;

impl<A: Serialize, R: DeserializeOwned, E: DeserializeOwned> Procedure<A, R, E> {
    /// Calls the procedure and waits for its result, as [`Client::call`] does.
    ///
    /// # Errors
    /// Those of [`ProcedureCall::send`].
    pub async fn call(self, client: &Client, argument: &A) -> Result<R, ProcedureError<E>> {
        self.calling(client).send(argument).await
    }

    /// Returns a builder for a call with a deadline, headers or another option.
    pub fn calling(self, client: &Client) -> ProcedureCall<A, R, E> {
        ProcedureCall { procedure: self, builder: client.calling(self.name()) }
    }

    fn outcome(self, answer: Result<(&Bytes, Option<Mark>), &CallError>) -> Result<R, ProcedureError<E>> {
        let (body, mark) = answer.map_err(|cause| self.failure(cause.clone()))?;
        decode(body, mark).map_err(|error| ProcedureError::Call(CallError::Decode(error.to_string())))
    }

    fn failure(self, cause: CallError) -> ProcedureError<E> {
        let declared = match &cause {
            CallError::Application { code, body } if *code == self.error_code => decode(body, None).ok(),
            _ => None,
        };

        match declared {
            Some(error) => ProcedureError::Declared { error, cause },
            None => ProcedureError::Call(cause),
        }
    }
}

/// A call of a [`Procedure`] with options. Created by [`Procedure::calling`].
#[must_use = "does nothing until sent"]
pub struct ProcedureCall<A, R, E> {
    procedure: Procedure<A, R, E>,
    builder: CallBuilder,
}

impl<A, R, E> ProcedureCall<A, R, E> {
    forward_options! {
        CallBuilder:
        deadline(deadline: Duration);
        parent(request: &Request);
        instance(instance: &ServiceInstance);
        version(version: impl AsRef<str>);
        header(key: impl AsRef<str>, value: impl AsRef<[u8]>);
        traceparent(context: impl AsRef<str>);
        priority(priority: u8);
        strategy(strategy: Strategy);
        key(key: impl Into<Bytes>);
        idempotent();
        patient();
        hedged();
        fresh();
        answers(answers: u16);
        window(bytes: u32);
    }
}

impl<A: Serialize, R: DeserializeOwned, E: DeserializeOwned> ProcedureCall<A, R, E> {
    /// Sends the call and waits for the result. See [`CallBuilder::send`] for waiting and cancellation.
    ///
    /// # Errors
    /// The declared error, those of [`CallBuilder::send`], [`CallError::Encode`] and [`CallError::Decode`].
    pub async fn send(self, argument: &A) -> Result<R, ProcedureError<E>> {
        let (builder, body) = self.builder.with_json(argument).map_err(ProcedureError::Call)?;
        let reply = builder.send(body).await;
        self.procedure.outcome(reply.as_ref().map(|reply| (&reply.body, Mark::of(reply.headers()))))
    }

    /// Calls all providers at once, and yields their answers as they arrive. See [`CallBuilder::gather`].
    ///
    /// # Errors
    /// Those of [`CallBuilder::gather`], and [`CallError::Encode`]. An error of the whole call ends the stream.
    pub async fn gather(
        self,
        argument: &A,
    ) -> Result<impl Stream<Item = Result<ProcedureAnswer<R, E>, CallError>> + Send + Unpin + use<A, R, E>, CallError>
    {
        let Self { procedure, builder } = self;
        let (builder, body) = builder.with_json(argument)?;
        let answers = builder.gather(body).await?;

        Ok(answers.map(move |answer| {
            let GatheredAnswer { node, provider, instance, result, mark } = answer?;
            let result = procedure.outcome(result.as_ref().map(|body| (body, mark)));
            Ok(ProcedureAnswer { node, provider, instance, result })
        }))
    }
}

impl<A, R, E> Clone for ProcedureCall<A, R, E> {
    fn clone(&self) -> Self {
        Self { procedure: self.procedure, builder: self.builder.clone() }
    }
}

debug_fields!(ProcedureCall<A, R, E>, procedure);

/// One provider's answer to [`ProcedureCall::gather`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcedureAnswer<R, E> {
    /// The node that the provider is connected to.
    pub node: PeerId,
    /// The provider.
    pub provider: PeerId,
    /// See [`GatheredAnswer::instance`].
    pub instance: Option<u64>,
    /// Its result.
    pub result: Result<R, ProcedureError<E>>,
}
