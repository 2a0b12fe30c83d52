//! A transaction, from its first part to its commit.

use parking_lot::Mutex;
use pyo3::prelude::*;
use sinew_client::streams;

use crate::arguments::Options;
use crate::arrays;
use crate::client::Client;
use crate::failure::Failure;
use crate::messages::draft;
use crate::operation::Operation;
use crate::process::Owned;
use crate::receipt::write_failure;
use crate::runner::Attempt;
use crate::streams::Bucket;
use crate::value::value;
use crate::work::{Delivery, Queue};

#[pyclass(frozen, module = "sinew._native")]
pub(crate) struct Transaction(Owned<Mutex<Option<streams::Transaction>>>);

impl Transaction {
    fn take(&self) -> PyResult<streams::Transaction> {
        let open = self.0.get()?.lock().take();
        Ok(open.ok_or_else(|| Failure::new("Error", "this transaction has ended"))?)
    }

    fn change(&self, add: impl FnOnce(streams::Transaction) -> streams::Transaction) -> PyResult<()> {
        let changed = add(self.take()?);
        *self.0.get()?.lock() = Some(changed);
        Ok(())
    }
}

#[pymethods]
impl Transaction {
    #[new]
    fn new(client: &Client) -> PyResult<Self> {
        Ok(Self(Owned::new(Mutex::new(Some(client.sdk()?.transaction())))?))
    }

    fn publish(&self, client: &Client, topic: &str, payload: &Bound<'_, PyAny>, options: &Options<'_>) -> PyResult<()> {
        let message = draft(client, topic, arrays::borrowed(payload)?, options)?;
        self.change(|transaction| transaction.publish(message))
    }

    /// Without a value it deletes the key.
    fn put(&self, bucket: &Bucket, key: &str, value: Option<&Bound<'_, PyAny>>, options: &Options<'_>) -> PyResult<()> {
        let put = bucket.change(key, value.map(arrays::borrowed).transpose()?, options)?;
        self.change(|transaction| transaction.put(put))
    }

    fn push(&self, queue: &Queue, payload: &Bound<'_, PyAny>, options: &Options<'_>) -> PyResult<()> {
        let job = queue.job(arrays::borrowed(payload)?, options)?;
        self.change(|transaction| transaction.push(job))
    }

    fn finish(&self, job: &Bound<'_, PyAny>) -> PyResult<()> {
        let job = match job.cast::<Attempt>() {
            Ok(attempt) => attempt.get().job_ref()?,
            Err(_) => job.cast::<Delivery>()?.get().job_ref()?,
        };
        self.change(|transaction| transaction.finish(job))
    }

    fn commit(&self) -> PyResult<Operation> {
        let transaction = self.take()?;
        Operation::new(async move {
            let all = transaction.commit().await.map_err(write_failure)?;
            Ok(value(all.into_iter().map(|it| (it.seq, it.disks, it.replicas, it.duplicate)).collect::<Vec<_>>()))
        })
    }
}
