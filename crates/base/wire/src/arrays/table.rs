//! The table that describes the arrays of a payload.
//!
//! It is the header of safetensors in one fixed spelling. So it can be checked without allocating, which a JSON library
//! cannot do.

use std::fmt::Write;

use super::dtype::{Dtype, Scalar};
use super::error::ArrayError;

/// The start of the names of arrays, unless the value has that text too.
pub const PREFIX: &str = "$array.";

/// The most dimensions of an array.
pub const MAX_DIMENSIONS: usize = 32;

/// The most digits that a writer may put before the dot of [`PREFIX`].
const MAX_SALT: usize = 20;

const BAD_SHAPE: ArrayError = ArrayError::Malformed("an array has more than 32 dimensions or 2^32 - 1 elements");
const BAD_TABLE: ArrayError = ArrayError::Malformed("its table is invalid");

/// One array of a [`Payload`](super::Payload).
#[derive(Debug, Clone, Copy)]
pub struct Tensor<'a> {
    name: &'a str,
    dtype: Dtype,
    /// Numbers between commas.
    shape: &'a str,
    data: &'a [u8],
    offset: usize,
}

impl<'a> Tensor<'a> {
    /// The string that stands for it in the JSON.
    pub const fn name(&self) -> &'a str {
        self.name
    }

    /// The type of its elements.
    pub const fn dtype(&self) -> Dtype {
        self.dtype
    }

    /// The length of each dimension.
    pub fn shape(&self) -> impl Iterator<Item = usize> + Clone + use<'a> {
        self.shape.split(',').filter_map(number)
    }

    /// Its elements, little endian and row by row.
    pub const fn data(&self) -> &'a [u8] {
        self.data
    }

    /// Where its data begins in the payload.
    pub const fn offset(&self) -> usize {
        self.offset
    }

    /// Appends it as nested JSON lists. Fails once `out` has more than `limit` bytes, or at a float that is not finite.
    pub fn write_lists(&self, limit: usize, out: &mut Vec<u8>) -> Result<(), ArrayError> {
        let shape: Vec<usize> = self.shape().collect();

        // Each element or empty list takes two bytes with its comma. An empty array is small, however many lists it has.
        let innermost: usize = shape.iter().take_while(|length| **length > 0).product();
        if innermost.saturating_mul(2) - 1 > limit {
            return Err(ArrayError::TooLarge { limit });
        }
        write_level(&shape, &mut self.dtype.values(self.data), limit, out)
    }
}

fn write_level(
    shape: &[usize],
    values: &mut impl Iterator<Item = Scalar>,
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), ArrayError> {
    if let Some((&length, inner)) = shape.split_first() {
        out.push(b'[');
        for index in 0..length {
            if index > 0 {
                out.push(b',');
            }
            write_level(inner, values, limit, out)?;
        }
        out.push(b']');
    } else {
        let written = match values.next().ok_or(BAD_TABLE)? {
            Scalar::Bool(value) => serde_json::to_writer(&mut *out, &value),
            Scalar::Unsigned(value) => serde_json::to_writer(&mut *out, &value),
            Scalar::Signed(value) => serde_json::to_writer(&mut *out, &value),
            Scalar::Float(value) if value.is_finite() => serde_json::to_writer(&mut *out, &value),
            Scalar::Float(_) => return Err(ArrayError::NotFinite),
        };
        written.expect("a vector takes any number");
    }

    if out.len() > limit { Err(ArrayError::TooLarge { limit }) } else { Ok(()) }
}

/// Reads the arrays of a table, and checks each against the data.
#[derive(Debug, Clone)]
pub(super) struct Table<'a> {
    prefix: &'a str,
    /// The entries that are left, without the braces around all of them.
    rest: &'a str,
    index: usize,
    data: &'a [u8],
    /// Where `data` begins in the payload, and how much of it has been read.
    data_at: usize,
    used: usize,
}

impl<'a> Table<'a> {
    /// Checks the whole table.
    pub(super) fn parse(table: &'a [u8], data: &'a [u8], data_at: usize) -> Result<Self, ArrayError> {
        let text = str::from_utf8(table).map_err(|_| BAD_TABLE)?.trim_end_matches(' ');
        let rest = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).ok_or(BAD_TABLE)?;
        let prefix = rest.find('.').and_then(|dot| rest.get(1..=dot)).filter(|prefix| is_prefix(prefix));
        let table = Self { prefix: prefix.ok_or(BAD_TABLE)?, rest, index: 0, data, data_at, used: 0 };

        let mut checked = table.clone();
        while !checked.rest.is_empty() {
            checked.next().ok_or(ArrayError::Malformed("its table is invalid, or does not fit its data"))?;
        }
        if checked.used < data.len() {
            return Err(ArrayError::Malformed("it has bytes after its last array"));
        }
        Ok(table)
    }

    pub(super) const fn prefix(&self) -> &'a str {
        self.prefix
    }
}

impl<'a> Iterator for Table<'a> {
    type Item = Tensor<'a>;

    fn next(&mut self) -> Option<Tensor<'a>> {
        let rest = self.rest.strip_prefix(if self.index == 0 { "\"" } else { ",\"" })?;
        let (name, rest) = rest.split_once(r#"":{"dtype":""#)?;
        let (dtype, rest) = rest.split_once(r#"","shape":["#)?;
        let (shape, rest) = rest.split_once(r#"],"data_offsets":["#)?;
        let (start, rest) = rest.split_once(',')?;
        let (end, rest) = rest.split_once("]}")?;

        let has_numbers = shape.is_empty() || shape.split(',').all(|length| number(length).is_some());
        if !has_numbers || number(name.strip_prefix(self.prefix)?)? != self.index || number(start)? != self.used {
            return None;
        }

        let data = self.data.get(self.used..number(end)?)?;
        let tensor = Tensor { name, dtype: Dtype::named(dtype)?, shape, data, offset: self.data_at + self.used };
        if data_len(tensor.dtype, tensor.shape())? != data.len() {
            return None;
        }

        self.rest = rest;
        self.index += 1;
        self.used += data.len();
        Some(tensor)
    }
}

/// The table for arrays of these types and shapes.
pub(super) fn encode(prefix: &str, arrays: &[(Dtype, &[usize])]) -> Result<String, ArrayError> {
    if !is_prefix(prefix) || arrays.is_empty() {
        return Err(BAD_TABLE);
    }

    let mut table = String::new();
    let mut end: usize = 0;
    for (index, (dtype, shape)) in arrays.iter().enumerate() {
        let start = end;
        end = data_len(*dtype, shape.iter().copied()).and_then(|len| start.checked_add(len)).ok_or(BAD_SHAPE)?;

        let dtype = dtype.name();
        let shape = shape.iter().map(usize::to_string).collect::<Vec<_>>().join(",");
        table.push(if index == 0 { '{' } else { ',' });
        write!(table, r#""{prefix}{index}":{{"dtype":"{dtype}","shape":[{shape}],"data_offsets":[{start},{end}]}}"#)
            .expect("a string takes any text");
    }
    table.push('}');
    Ok(table)
}

fn is_prefix(text: &str) -> bool {
    let salt = text.strip_prefix("$array").and_then(|rest| rest.strip_suffix('.'));
    salt.is_some_and(|salt| salt.len() <= MAX_SALT && salt.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A number as JSON writes it.
pub(super) fn number(text: &str) -> Option<usize> {
    let is_plain = text == "0" || !text.starts_with(['0', '+']);
    text.parse().ok().filter(|_| is_plain)
}

/// The bytes of an array. `None` if its shape is beyond the limits.
fn data_len(dtype: Dtype, shape: impl Iterator<Item = usize>) -> Option<usize> {
    let mut elements: u32 = 1;
    let mut is_empty = false;
    for (index, length) in shape.enumerate() {
        elements = elements.checked_mul(length.max(1).try_into().ok()?).filter(|_| index < MAX_DIMENSIONS)?;
        is_empty |= length == 0;
    }
    if is_empty { Some(0) } else { usize::try_from(elements).ok()?.checked_mul(dtype.size()) }
}
