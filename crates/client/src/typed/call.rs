//! Calls of a declared procedure.

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_wire::call::Strategy;
use sinew_wire::{Headers, PeerId, ServiceInstance};

use super::error::ProcedureError;
use super::json::decode;
use super::procedure::Procedure;
use crate::calls::builder::CallBuilder;
use crate::calls::stream::GatheredAnswer;
use crate::client::Client;
use crate::error::calls::CallError;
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

    fn outcome(self, answer: Result<(&[u8], Headers<'_>), &CallError>) -> Result<R, ProcedureError<E>> {
        let (body, headers) = answer.map_err(|cause| self.failure(cause.clone()))?;
        decode(body, headers).map_err(|error| ProcedureError::Call(CallError::Decode(error.to_string())))
    }

    fn failure(self, cause: CallError) -> ProcedureError<E> {
        let declared = match &cause {
            CallError::Application { code, body } if *code == self.error_code => decode(body, Headers::default()).ok(),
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
        let body = encode(argument).map_err(ProcedureError::Call)?;
        let reply = self.builder.send(body).await;
        self.procedure.outcome(reply.as_ref().map(|reply| (&reply.body[..], reply.headers())))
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
        let answers = builder.gather(encode(argument)?).await?;

        Ok(answers.map(move |answer| {
            let GatheredAnswer { node, provider, result } = answer?;
            let result = procedure.outcome(result.as_ref().map(|body| (&body[..], Headers::default())));
            Ok(ProcedureAnswer { node, provider, result })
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
    /// Its result.
    pub result: Result<R, ProcedureError<E>>,
}

fn encode<A: Serialize>(argument: &A) -> Result<Vec<u8>, CallError> {
    serde_json::to_vec(argument).map_err(|error| CallError::Encode(error.to_string()))
}
