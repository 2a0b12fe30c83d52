//! Every call passes here, for the client's hook and the current trace context.

use std::sync::Arc;

use sinew_wire::MAX_SMALL_HEADERS;

use crate::calls::open::{CallSpec, OpenCall};
use crate::calls::reply::Reply;
use crate::client::Client;
use crate::error::calls::CallError;
use crate::hooks::{Done, NextCall, Outgoing};
use crate::trace::handling;

#[derive(Clone, Copy)]
enum Kind {
    Unary,
    Stream,
}

impl CallSpec<'_> {
    /// Makes the call and waits for its result.
    pub(crate) async fn unary(&self, client: &Client) -> Result<Reply, CallError> {
        if is_plain(client) {
            return self.send_unary(client).await;
        }
        // Boxed, so that it does not enlarge the future of every call.
        Box::pin(self.wrapped(client, Kind::Unary)).await
    }

    /// Opens a streaming call.
    pub(crate) async fn open_stream(&self, client: &Client) -> Result<Arc<OpenCall>, CallError> {
        if is_plain(client) {
            return self.send_opening(client).await;
        }
        Box::pin(self.wrapped(client, Kind::Stream)).await
    }

    async fn wrapped<T: 'static>(&self, client: &Client, kind: Kind) -> Result<T, CallError> {
        let done = match &client.shared().config.hooks.calls {
            None => self.traced(client, kind).await?,
            Some(hook) => {
                let call = Outgoing { name: self.name.to_owned(), headers: self.headers.into() };
                hook(call, self.as_next(client.clone(), kind)).await?
            }
        };
        done.take()
            .ok_or_else(|| CallError::Unknown("the hook has returned the result of another operation".to_owned()))
    }

    fn as_next(&self, client: Client, kind: Kind) -> NextCall {
        let key = self.key.to_vec();
        let CallSpec { options, body, until, span, .. } = self.clone();
        NextCall::new(move |Outgoing { name, headers }| async move {
            CallSpec { name: &name, key: &key, headers: &headers, options, body, until, span }
                .traced(&client, kind)
                .await
        })
    }

    /// Runs inside the hook, so that a span which the hook has started becomes the call's parent.
    async fn traced(&self, client: &Client, kind: Kind) -> Result<Done, CallError> {
        let headers = handling::current().and_then(|trace| match self.options.inherits_trace {
            true => trace.continuing(self.headers, MAX_SMALL_HEADERS),
            false => trace.added_to(self.headers, MAX_SMALL_HEADERS),
        });

        let spec = CallSpec { headers: headers.as_deref().unwrap_or(self.headers), ..self.clone() };
        match kind {
            Kind::Unary => spec.send_unary(client).await.map(Done::new),
            Kind::Stream => spec.send_opening(client).await.map(Done::new),
        }
    }
}

#[inline]
fn is_plain(client: &Client) -> bool {
    client.shared().config.hooks.calls.is_none() && handling::current().is_none()
}
