//! The payload of a value with arrays, as `docs/reference/values.md` specifies it, and its conversion to JSON.
//!
//! ```text
//! magic [u8; 4] | version u8 | form u8 | reserved u16 = 0 | json_len u32 | json | table_len u64 | table | data
//! ```
//!
//! From `table_len` on, the payload is a safetensors file. The JSON has the name of each array in its place.
//! This is a stored format.

mod dtype;
mod entries;
mod error;
mod payload;
mod table;

pub use dtype::{Dtype, Scalar};
pub use entries::{any_in, entries_as_json, entry_as_json, headers_of_json, is_marked, value_as_json};
pub use error::ArrayError;
pub use payload::{MAGIC, Payload, form_of, head};
pub use table::{MAX_DIMENSIONS, PREFIX, Tensor};

/// The most JSON that an SDK makes of a payload for its own program: 1 GiB.
pub const MAX_JSON: usize = 1 << 30;
