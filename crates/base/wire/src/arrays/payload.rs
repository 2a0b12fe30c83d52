//! Reads, writes and converts a whole payload.

use std::ops::Range;

use super::dtype::Dtype;
use super::error::ArrayError;
use super::table::{self, Table, Tensor};
use crate::Mark;

/// The first bytes of the payload. Neither JSON nor UTF-8 can begin with them.
pub const MAGIC: &[u8; 4] = b"\x93SNW";

const VERSION: u8 = 1;

/// The bytes before the JSON.
const FIXED_LEN: usize = 12;

/// A writer lets the data begin at a multiple of this, so that a reader can use the first array in place.
const ALIGNMENT: usize = 8;

const TRUNCATED: ArrayError = ArrayError::Malformed("its header does not fit");

/// A checked payload with the mark [`Mark::Arrays`].
#[derive(Debug, Clone)]
pub struct Payload<'a> {
    form: Option<Mark>,
    json: &'a [u8],
    table: Table<'a>,
}

impl<'a> Payload<'a> {
    /// Checks everything but the syntax of the JSON. Allocates nothing, and takes time in proportion to the header.
    pub fn parse(payload: &'a [u8]) -> Result<Self, ArrayError> {
        let form = form_of(payload)?;
        let (&[.., a, b, c, d], rest) = payload.split_first_chunk::<FIXED_LEN>().ok_or(TRUNCATED)?;
        let (json, rest) = rest.split_at_checked(u32::from_le_bytes([a, b, c, d]) as usize).ok_or(TRUNCATED)?;

        let (table_len, rest) = rest.split_first_chunk().ok_or(TRUNCATED)?;
        let table_len = usize::try_from(u64::from_le_bytes(*table_len)).map_err(|_| TRUNCATED)?;
        let (table, data) = rest.split_at_checked(table_len).ok_or(TRUNCATED)?;

        let table = Table::parse(table, data, payload.len() - data.len())?;
        check_names(json, table.prefix(), table.clone().count())?;
        Ok(Self { form, json, table })
    }

    /// The value, with the [name](Tensor::name) of each array in its place.
    pub const fn json(&self) -> &'a [u8] {
        self.json
    }

    /// The mark of the JSON, which says in which form it has bytes.
    pub const fn form(&self) -> Option<Mark> {
        self.form
    }

    /// The name of each array is this text and its index.
    pub const fn prefix(&self) -> &'a str {
        self.table.prefix()
    }

    /// The arrays, in the order in which the JSON names them.
    pub fn tensors(&self) -> impl Iterator<Item = Tensor<'a>> + use<'a> {
        self.table.clone()
    }

    /// The value with lists in place of its arrays, in at most `limit` bytes. It has the mark [`Self::form`].
    pub fn to_json(&self, limit: usize) -> Result<Vec<u8>, ArrayError> {
        let json = self.to_json_with(|_, tensor, out| tensor.write_lists(limit, out))?;
        if json.len() > limit { Err(ArrayError::TooLarge { limit }) } else { Ok(json) }
    }

    /// The value with what `write` appends for each array. `write` also gets the array's index.
    pub fn to_json_with(
        &self,
        mut write: impl FnMut(usize, Tensor<'a>, &mut Vec<u8>) -> Result<(), ArrayError>,
    ) -> Result<Vec<u8>, ArrayError> {
        let mut out = Vec::new();
        let mut copied = 0;
        for ((index, place), tensor) in names(self.json, self.prefix()).zip(self.tensors()) {
            out.extend_from_slice(&self.json[copied..place.start]);
            write(index, tensor, &mut out)?;
            copied = place.end;
        }

        out.extend_from_slice(&self.json[copied..]);
        Ok(out)
    }
}

/// [`Payload::form`], from the first eight bytes of the payload.
pub fn form_of(start: &[u8]) -> Result<Option<Mark>, ArrayError> {
    let rest = start.strip_prefix(MAGIC).ok_or(ArrayError::Malformed("it lacks the magic number"))?;
    match *rest.first_chunk().ok_or(TRUNCATED)? {
        [VERSION, form @ (0 | 4..=6), 0, 0] => Ok(Mark::numbered(form)),
        [VERSION, ..] => Err(ArrayError::Malformed("the form of its bytes is unknown")),
        _ => Err(ArrayError::Malformed("it has the version of a later release")),
    }
}

/// The start of a payload. The caller appends the data of each array.
///
/// `json` has the string of `prefix` and the index in place of each array. After [`ArrayError::Ambiguous`], try again
/// with digits before the dot of [`PREFIX`](super::PREFIX).
pub fn head(
    json: &[u8],
    form: Option<Mark>,
    prefix: &str,
    arrays: &[(Dtype, &[usize])],
) -> Result<Vec<u8>, ArrayError> {
    let table = table::encode(prefix, arrays)?;
    check_names(json, prefix, arrays.len())?;
    if memchr::memmem::find_iter(json, prefix).count() > arrays.len() {
        return Err(ArrayError::Ambiguous);
    }

    let form = form.filter(|form| matches!(form, Mark::Base64 | Mark::Utf8 | Mark::Mixed));
    let json_len = u32::try_from(json.len()).map_err(|_| ArrayError::TooLarge { limit: u32::MAX as usize })?;
    let table_at = FIXED_LEN + json.len() + size_of::<u64>();
    let len = (table_at + table.len()).next_multiple_of(ALIGNMENT);

    let mut head = Vec::with_capacity(len);
    head.extend_from_slice(MAGIC);
    head.extend_from_slice(&[VERSION, form.map_or(0, |form| form as u8), 0, 0]);
    head.extend_from_slice(&json_len.to_le_bytes());
    head.extend_from_slice(json);
    head.extend_from_slice(&((len - table_at) as u64).to_le_bytes());
    head.extend_from_slice(table.as_bytes());
    head.resize(len, b' ');
    Ok(head)
}

fn check_names(json: &[u8], prefix: &str, arrays: usize) -> Result<(), ArrayError> {
    names(json, prefix).map(|(index, _)| index).eq(0..arrays).then_some(()).ok_or(ArrayError::Ambiguous)
}

/// The strings of `json` that are `prefix` and a number: that number, and the string's place with its quotes.
fn names<'a>(json: &'a [u8], prefix: &'a str) -> impl Iterator<Item = (usize, Range<usize>)> + 'a {
    let mut at = 0;
    let strings = std::iter::from_fn(move || {
        let start = at + memchr::memchr(b'"', json.get(at..)?)?;
        at = start + 1;
        loop {
            at += memchr::memchr2(b'"', b'\\', json.get(at..)?)? + 1;
            if json[at - 1] == b'"' {
                return Some(start..at);
            }
            at += 1;
        }
    });

    strings.filter_map(move |place| {
        let digits = json[place.start + 1..place.end - 1].strip_prefix(prefix.as_bytes())?;
        Some((table::number(str::from_utf8(digits).ok()?)?, place))
    })
}
