//! Payloads with arrays. They stay in the SDK's buffers, so that an array is copied no more often than bytes are.

use bytes::Bytes;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyByteArray, PyBytes, PyList};
use sinew_client::Mark;
use sinew_client::arrays::{ArrayError, Dtype, MAX_JSON, Payload, head};

use crate::loans;
use crate::marks::{self, MarkName};

/// A shorter payload may be a slice of a receive buffer, which it would keep alive.
const SHARED_FROM: usize = 64 * 1024;

/// A shape such as `[4000000000, 0]` has no data, but its JSON has gigabytes. So JSON may take `JSON_PER_BYTE` for each
/// byte of the payload, and `JSON_SPARE` more.
const JSON_PER_BYTE: usize = 32;
const JSON_SPARE: usize = 4 << 20;

/// The name of an array's type, its shape, and the start and the end of its data in the payload.
type ArrayRow = (&'static str, Vec<usize>, usize, usize);

/// A payload with [`Mark::Arrays`].
#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Arrays {
    payload: Bytes,
    json: PyOnceLock<Py<PyBytes>>,
}

fn invalid(error: ArrayError) -> PyErr {
    PyValueError::new_err(error.to_string())
}

impl Arrays {
    fn holding(payload: Bytes) -> Self {
        Self { payload, json: PyOnceLock::new() }
    }

    fn parsed(&self) -> PyResult<Payload<'_>> {
        Payload::parse(&self.payload).map_err(invalid)
    }
}

#[pymethods]
impl Arrays {
    #[new]
    pub(crate) fn new(payload: &[u8]) -> Self {
        Self::holding(Bytes::copy_from_slice(payload))
    }

    /// Each array is the name of its type, its shape and its data.
    #[staticmethod]
    fn pack(
        py: Python<'_>,
        json: &[u8],
        form: Option<&str>,
        prefix: &str,
        arrays: Vec<(String, Vec<usize>, Bound<'_, PyAny>)>,
    ) -> PyResult<Self> {
        let mut table = Vec::new();
        for (name, shape, _) in &arrays {
            let dtype = Dtype::named(name).ok_or_else(|| PyValueError::new_err(format!("no array has {name}")))?;
            table.push((dtype, shape.as_slice()));
        }
        let head = head(json, marks::named(form), prefix, &table).map_err(invalid)?;

        // The program may change its arrays, so they are copied. Unlike safe Rust, `join` need not fill in zeros first.
        let parts = PyList::new(py, arrays.iter().map(|(_, _, data)| data))?;
        parts.insert(0, PyBytes::new(py, &head))?;
        loans::release_returned(py);
        let payload = PyBytes::new(py, b"").call_method1("join", (parts,))?;
        Ok(Self::holding(loans::lend(payload.cast::<PyBytes>()?)))
    }

    /// The JSON with its placeholders, their prefix, and the arrays.
    fn parts(&self) -> PyResult<(&[u8], &str, Vec<ArrayRow>)> {
        let parsed = self.parsed()?;
        let rows = parsed
            .tensors()
            .map(|it| (it.dtype().name(), it.shape().collect(), it.offset(), it.offset() + it.data().len()))
            .collect();
        Ok((parsed.json(), parsed.prefix(), rows))
    }

    fn copy<'py>(&self, py: Python<'py>, start: usize, end: usize) -> PyResult<Bound<'py, PyByteArray>> {
        let data = self.payload.get(start..end).ok_or_else(|| PyValueError::new_err("that is outside the payload"))?;
        Ok(PyByteArray::new(py, data))
    }

    /// The mark of its JSON.
    pub(crate) fn form(&self) -> MarkName {
        marks::name(Payload::parse(&self.payload).ok()?.form())
    }

    /// The longest JSON that it may become.
    fn max_json(&self) -> usize {
        self.payload.len().saturating_mul(JSON_PER_BYTE).saturating_add(JSON_SPARE).min(MAX_JSON)
    }

    /// The value as JSON, with a list for each array.
    fn json<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyBytes>> {
        let convert = || -> PyResult<Py<PyBytes>> {
            let (payload, limit) = (&self.payload, self.max_json());
            let json = py.detach(|| Payload::parse(payload)?.to_json(limit)).map_err(invalid)?;
            Ok(PyBytes::new(py, &json).unbind())
        };
        Ok(self.json.get_or_try_init(py, convert)?.bind(py).clone())
    }

    fn __getnewargs__(&self) -> (&[u8],) {
        (&self.payload[..],)
    }

    fn __repr__(&self) -> String {
        format!("<{} bytes with arrays>", self.payload.len())
    }
}

/// A payload on its way to Python.
#[derive(IntoPyObject)]
pub(crate) enum Received {
    Plain(Bytes),
    Arrays(Arrays),
}

pub(crate) fn received(payload: Bytes, mark: Option<Mark>) -> Received {
    match mark {
        Some(Mark::Arrays) if payload.len() < SHARED_FROM => Received::Arrays(Arrays::new(&payload)),
        Some(Mark::Arrays) => Received::Arrays(Arrays::holding(payload)),
        _ => Received::Plain(payload),
    }
}

/// A payload that Python has encoded.
pub(crate) fn borrowed<'a>(payload: &'a Bound<'_, PyAny>) -> PyResult<&'a [u8]> {
    match payload.cast::<PyBytes>() {
        Ok(bytes) => Ok(bytes.as_bytes()),
        Err(_) => Ok(&payload.cast::<Arrays>()?.get().payload[..]),
    }
}

/// A payload that Python has encoded, for the runtime.
pub(crate) fn owned(payload: &Bound<'_, PyAny>) -> PyResult<Bytes> {
    match payload.cast::<PyBytes>() {
        Ok(bytes) => Ok(loans::lend(bytes)),
        Err(_) => Ok(payload.cast::<Arrays>()?.get().payload.clone()),
    }
}

/// The payload for a reader that gets no mark: bytes as they are, and arrays as JSON.
pub(crate) fn plain<'py>(payload: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyBytes>> {
    match payload.cast::<PyBytes>() {
        Ok(bytes) => Ok(bytes.clone()),
        Err(_) => payload.cast::<Arrays>()?.get().json(payload.py()),
    }
}
