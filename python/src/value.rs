//! Results on their way to Python.

use bytes::Bytes;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use sinew_client::Headers;

/// Makes a Python object once a Python thread asks for it.
pub(crate) type Value = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

pub(crate) fn value<T: for<'py> IntoPyObject<'py> + Send + 'static>(result: T) -> Value {
    Box::new(|py| result.into_py_any(py))
}

/// A value that is made by a function that can fail, such as the constructor of a class.
pub(crate) fn made<T: for<'py> IntoPyObject<'py>>(
    make: impl FnOnce(Python<'_>) -> PyResult<T> + Send + 'static,
) -> Value {
    Box::new(|py| make(py)?.into_py_any(py))
}

pub(crate) fn none() -> Value {
    Box::new(|py| Ok(py.None()))
}

pub(crate) type HeaderList = Vec<(String, Bytes)>;

pub(crate) fn header_list(headers: Headers<'_>) -> HeaderList {
    headers.iter().map(|(key, value)| (key.to_owned(), Bytes::copy_from_slice(value))).collect()
}

/// Seconds since 1970.
pub(crate) fn timestamp(time: std::time::SystemTime) -> f64 {
    time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}
