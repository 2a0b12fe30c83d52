//! The marks of payloads, which Python knows by their names.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use sinew_client::Mark;

pub(crate) type MarkName = Option<&'static str>;

pub(crate) fn name(mark: Option<Mark>) -> MarkName {
    mark.map(Mark::name)
}

pub(crate) fn named(name: Option<&str>) -> Option<Mark> {
    Mark::named(name?.as_bytes())
}

/// The mark that this text or these bytes need.
pub(crate) fn needed(payload: &Bound<'_, PyAny>) -> PyResult<Option<Mark>> {
    let Ok(bytes) = payload.cast::<PyBytes>() else {
        return Ok(Mark::for_text(payload.cast::<PyString>()?.to_str()?));
    };

    // A payload that the program has left out is `_codec.NOTHING`.
    let is_left_out = bytes.as_bytes().is_empty() && !bytes.is_exact_instance_of::<PyBytes>();
    Ok(Mark::for_bytes(bytes.as_bytes()).filter(|_| !is_left_out))
}

/// The name of the mark that this text or these bytes need.
#[pyfunction]
pub(crate) fn mark_for(payload: &Bound<'_, PyAny>) -> PyResult<MarkName> {
    needed(payload).map(name)
}
