//! Arrays of numbers and booleans, which travel as raw bytes and arrive in Python as NumPy's arrays.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use sinew_client::{Client, arrays::Array};
//!
//! let client = Client::builder().arrays().connect().await?;
//! let image = Array::new([2, 3], vec![0.5_f32; 6])?;
//! let scores: Array<f32> = client.call_typed("model.run", &image).await?;
//! println!("{:?} {:?}", scores.shape(), scores.data());
//! # Ok(())
//! # }
//! ```

use bytes::Bytes;
use serde::de::DeserializeOwned;
pub use sinew_wire::arrays::ArrayError;
#[doc(hidden)]
pub use sinew_wire::arrays::{Dtype, MAX_DIMENSIONS, MAX_JSON, PREFIX, Payload, Tensor, head};

pub use crate::json::array::{Array, ShapeError};
pub use crate::json::element::Element;

/// Parses a payload as [`Message::json`](crate::Message::json) does. A client with [`Builder::arrays`](crate::Builder::arrays)
/// needs it for the items of a call and the answers to a call to all.
///
/// # Errors
/// The payload is no valid value for a `T`.
pub fn parse<T: DeserializeOwned>(payload: &Bytes) -> serde_json::Result<T> {
    crate::json::read(payload)
}
