//! The arrays that travel beside the JSON of a value.
//!
//! serde cannot pass a context to a type. So while this crate writes or reads a value, its arrays are in a variable of
//! the thread, and an `Array` is a name in the JSON. With any other serializer an `Array` is nested lists.

use std::cell::RefCell;
use std::thread::LocalKey;

use bytes::Bytes;
use sinew_wire::arrays::{self, ArrayError, Dtype, Payload};

/// The room before the data of the first array. A head that fits there saves a copy of all data.
const HEADROOM: usize = 1024;

thread_local! {
    static WRITTEN: RefCell<Option<Written>> = const { RefCell::new(None) };
    static OFFERED: RefCell<Option<Offered>> = const { RefCell::new(None) };
}

/// Runs `work` with `value` in `variable`, and then restores the earlier value, also after a panic.
fn scoped<V, T>(variable: &'static LocalKey<RefCell<Option<V>>>, value: V, work: impl FnOnce() -> T) -> (T, V) {
    struct Restore<V: 'static>(&'static LocalKey<RefCell<Option<V>>>, Option<V>);

    impl<V> Drop for Restore<V> {
        fn drop(&mut self) {
            self.0.set(self.1.take());
        }
    }

    let _restore = Restore(variable, variable.replace(Some(value)));
    let result = work();
    (result, variable.take().expect("nested scopes restore it"))
}

/// The arrays of a value that is being written.
#[derive(Debug, Default)]
pub(super) struct Written {
    salt: Option<u64>,
    /// Only the JSON is of interest.
    skips_data: bool,
    arrays: Vec<(Dtype, Vec<usize>)>,
    /// [`HEADROOM`], and the data of all arrays.
    data: Vec<u8>,
}

impl Written {
    /// Collects the arrays that `write` serializes. The `salt` changes their names.
    pub(super) fn collect<T>(salt: Option<u64>, write: impl FnOnce() -> T) -> (T, Self) {
        scoped(&WRITTEN, Self { salt, ..Self::default() }, write)
    }

    /// Lets `inspect` serialize a value without the elements of its arrays.
    pub(super) fn skip<T>(inspect: impl FnOnce() -> T) -> T {
        scoped(&WRITTEN, Self { skips_data: true, ..Self::default() }, inspect).0
    }

    /// Adds an array and returns its name, if this crate is writing a value.
    pub(super) fn add(dtype: Dtype, shape: &[usize], write: impl FnOnce(&mut Vec<u8>)) -> Option<String> {
        WRITTEN.with_borrow_mut(|written| {
            let written = written.as_mut()?;
            let name = format!("{}{}", written.prefix(), written.arrays.len());
            written.arrays.push((dtype, shape.to_vec()));
            if !written.skips_data {
                written.data.resize(written.data.len().max(HEADROOM), 0);
                write(&mut written.data);
            }
            Some(name)
        })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.arrays.is_empty()
    }

    pub(super) fn into_payload(mut self, json: &[u8]) -> Result<Bytes, ArrayError> {
        let described: Vec<_> = self.arrays.iter().map(|(dtype, shape)| (*dtype, &shape[..])).collect();
        let head = arrays::head(json, None, &self.prefix(), &described)?;

        let start = HEADROOM.saturating_sub(head.len());
        self.data.splice(start..HEADROOM, head);
        Ok(Bytes::from(self.data).slice(start..))
    }

    fn prefix(&self) -> String {
        self.salt.map_or_else(|| arrays::PREFIX.to_owned(), |salt| format!("$array{salt}."))
    }
}

/// An array of a payload that is being read.
#[derive(Debug, Clone)]
pub(super) struct Received {
    pub(super) dtype: Dtype,
    pub(super) shape: Vec<usize>,
    pub(super) data: Bytes,
}

/// The arrays of a payload, each with whether an `Array` has taken it.
#[derive(Debug)]
pub(super) struct Offered {
    prefix: String,
    arrays: Vec<(Received, bool)>,
}

impl Offered {
    /// `payload` was parsed from `bytes`.
    pub(super) fn new(payload: &Payload<'_>, bytes: &Bytes) -> Self {
        let arrays = payload.tensors().map(|tensor| {
            let (shape, data) = (tensor.shape().collect(), bytes.slice_ref(tensor.data()));
            (Received { dtype: tensor.dtype(), shape, data }, false)
        });
        Self { prefix: payload.prefix().to_owned(), arrays: arrays.collect() }
    }

    /// Offers the arrays to what `read` deserializes.
    pub(super) fn offer<T>(self, read: impl FnOnce() -> T) -> (T, Self) {
        scoped(&OFFERED, self, read)
    }

    /// The array with this name, if this crate is reading a payload that has one.
    pub(super) fn take(name: &str) -> Option<Received> {
        OFFERED.with_borrow_mut(|offered| {
            let offered = offered.as_mut()?;
            let index: usize = name.strip_prefix(&offered.prefix)?.parse().ok()?;
            let (array, is_taken) = offered.arrays.get_mut(index)?;
            *is_taken = true;
            Some(array.clone())
        })
    }

    pub(super) fn is_taken(&self, index: usize) -> bool {
        self.arrays.get(index).is_some_and(|(_, is_taken)| *is_taken)
    }

    pub(super) fn are_all_taken(&self) -> bool {
        self.arrays.iter().all(|(_, is_taken)| *is_taken)
    }
}
