//! Object stores.

use std::path::PathBuf;

use bytes::Bytes;
use pyo3::prelude::*;
use sinew::OutputFile;
use sinew_client::streams::{self, ObjectError, ObjectInfo};
use tokio::fs::File;

use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::loans;
use crate::operation::Operation;
use crate::process::Owned;
use crate::value::{made, value};

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Objects(Owned<streams::Objects>);

#[pyfunction]
pub(crate) fn open_objects(client: &Client, name: String) -> PyResult<Operation> {
    client.operation(|client| async move {
        let objects = client.objects(&name).await?;
        Ok(made(|_| Ok(Objects(Owned::new(objects)?))))
    })
}

fn info_row(info: ObjectInfo) -> (String, u64, String, u64) {
    (info.name, info.size, info.digest, info.time_ms)
}

fn failure(error: ObjectError) -> Failure {
    match error {
        ObjectError::Stream(error) => error.into(),
        other => other.into(),
    }
}

// Transfers are spawned, so that hashing does not hold up Python.
#[pymethods]
impl Objects {
    fn put(&self, name: String, content: &Bound<'_, PyAny>) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        let content = loans::lend(&arrays::plain(content)?);
        Operation::spawned(async move { Ok(value(info_row(objects.put(&name, &content[..]).await.map_err(failure)?))) })
    }

    fn put_file(&self, name: String, path: PathBuf) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::spawned(async move {
            let file = File::open(path).await?;
            Ok(value(info_row(objects.put(&name, file).await.map_err(failure)?)))
        })
    }

    fn get(&self, name: String) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::spawned(async move {
            let mut content = Vec::new();
            let info = objects.get(&name, &mut content).await.map_err(failure)?;
            Ok(value(info.map(|_| Bytes::from(content))))
        })
    }

    fn get_file(&self, name: String, path: PathBuf) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::spawned(async move {
            let file = OutputFile::open(&path, &name).await.map_err(|error| Failure::of_file(&error, &path))?;
            let info = objects.get(&name, file.writer()?).await.map_err(failure)?;
            if info.is_some() {
                file.finish().await?;
            }
            Ok(value(info.map(info_row)))
        })
    }

    fn info(&self, name: String) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::new(async move { Ok(value(objects.info(&name).await?.map(info_row))) })
    }

    fn delete(&self, name: String) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::new(async move { Ok(value(objects.delete(&name).await?)) })
    }

    fn list(&self) -> PyResult<Operation> {
        let objects = self.0.get()?.clone();
        Operation::new(async move { Ok(value(objects.list().await?.into_iter().map(info_row).collect::<Vec<_>>())) })
    }
}
