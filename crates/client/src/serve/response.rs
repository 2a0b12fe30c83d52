use bytes::{Bytes, BytesMut};
use serde::Serialize;
use sinew_wire::{DecodeError, Mark, encode_call_header};

use crate::error::calls::AppError;

/// A handler's result: a body and optional headers.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Response {
    /// The result.
    pub body: Bytes,
    pub(crate) headers: BytesMut,
}

impl Response {
    /// A result without headers.
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), headers: BytesMut::new() }
    }

    /// A JSON result. See [`Request::json`](crate::Request::json) for an example.
    ///
    /// # Errors
    /// Serialization failed, as it does for NaN, and for a map with compound keys.
    pub fn json<T: Serialize + ?Sized>(result: &T) -> Result<Self, AppError> {
        let (body, mark) = crate::json::encode(result)?;
        let headers = mark.map_or(&[][..], Mark::encoded).into();
        Ok(Self { body, headers })
    }

    /// Adds a header, within the limits of [`CallBuilder::header`](crate::CallBuilder::header).
    ///
    /// # Errors
    /// The key is empty or too long, or the headers are too large together.
    pub fn header(mut self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Result<Self, DecodeError> {
        encode_call_header(key.as_ref(), value.as_ref(), &mut self.headers)?;
        Ok(self)
    }
}

/// A type that handlers may return in place of a [`Response`].
pub trait IntoResponse {
    /// Converts the value.
    fn into_response(self) -> Response;
}

impl IntoResponse for Response {
    fn into_response(self) -> Response {
        self
    }
}

/// An empty result. After a stream it adds no item.
impl IntoResponse for () {
    fn into_response(self) -> Response {
        Response::default()
    }
}

macro_rules! bodies {
    ($($body:ty),*) => {$(
        impl IntoResponse for $body {
            fn into_response(self) -> Response {
                Response::new(self)
            }
        }
    )*};
}

bodies!(Bytes, BytesMut, Vec<u8>, Box<[u8]>, String, &'static str, &'static [u8]);
