//! Reads Python's arguments. They are copied, so that no Python object reaches the runtime. For payloads, see `loans`.

use std::time::Duration;

use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyString};

use crate::failure::Failure;

/// Keyword arguments. `python/sinew/options.py` describes them.
pub(crate) type Options<'py> = Bound<'py, PyDict>;

/// Passes each option that is not `None` to `set`, and puts the option's name in front of its errors.
pub(crate) fn configure<B>(
    mut builder: B,
    options: &Options<'_>,
    set: impl Fn(B, &str, &Bound<'_, PyAny>) -> PyResult<B>,
) -> PyResult<B> {
    for (name, given) in options.iter().filter(|(_, given)| !given.is_none()) {
        builder = set(builder, name.extract()?, &given).map_err(|error| {
            let text = format!("{name}: {}", error.value(given.py()));
            match error.is_instance_of::<PyTypeError>(given.py()) {
                true => PyTypeError::new_err(text),
                false => Failure::new("InvalidArgument", text).into(),
            }
        })?;
    }
    Ok(builder)
}

pub(crate) fn unknown<B>() -> PyResult<B> {
    Err(PyTypeError::new_err("there is no such option here"))
}

pub(crate) fn one_of<B>(choices: &str) -> PyResult<B> {
    Err(PyValueError::new_err(format!("must be {choices}")))
}

pub(crate) fn flag<B>(builder: B, given: &Bound<'_, PyAny>, set: impl FnOnce(B) -> B) -> PyResult<B> {
    Ok(if given.is_truthy()? { set(builder) } else { builder })
}

/// Seconds or a `timedelta`. Infinity is [`Duration::MAX`].
pub(crate) fn time(given: &Bound<'_, PyAny>) -> PyResult<Duration> {
    let seconds = given.extract::<f64>().or_else(|_| given.call_method0("total_seconds")?.extract());
    match seconds.map_err(|_| PyTypeError::new_err("a time is a number of seconds or a timedelta"))? {
        seconds if seconds >= 0.0 => Ok(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)),
        seconds => Err(Failure::new("InvalidArgument", format!("a time is 0 or more, not {seconds}")).into()),
    }
}

/// Bytes, or text as UTF-8.
pub(crate) fn data<'a>(given: &'a Bound<'_, PyAny>) -> PyResult<&'a [u8]> {
    match (given.cast::<PyBytes>(), given.cast::<PyString>()) {
        (Ok(bytes), _) => Ok(bytes.as_bytes()),
        (_, Ok(text)) => Ok(text.to_str()?.as_bytes()),
        _ => Err(PyTypeError::new_err(format!("expected str or bytes, not {}", given.get_type().name()?))),
    }
}

/// Passes each header of a mapping to `add`.
pub(crate) fn headers<B>(mut builder: B, given: &Bound<'_, PyAny>, add: impl Fn(B, &str, &[u8]) -> B) -> PyResult<B> {
    for pair in given.call_method0("items")?.try_iter()? {
        let (key, value): (String, Bound<'_, PyAny>) = pair?.extract()?;
        builder = add(builder, &key, data(&value)?);
    }
    Ok(builder)
}

/// A list of strings, or a single one.
pub(crate) fn texts(given: &Bound<'_, PyAny>) -> PyResult<Vec<String>> {
    given.extract::<String>().map(|text| vec![text]).or_else(|_| given.extract())
}

pub(crate) fn metadata(given: &Bound<'_, PyAny>) -> PyResult<Vec<(String, String)>> {
    let texts = |pair: Bound<'_, PyAny>| {
        pair.extract().map_err(|_| PyTypeError::new_err(format!("keys and values of metadata are str, unlike {pair}")))
    };
    given.call_method0("items")?.try_iter()?.map(|pair| texts(pair?)).collect()
}
