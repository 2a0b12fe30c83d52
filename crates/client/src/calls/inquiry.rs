//! Asks an instance about itself, and changes its weight.

use std::time::Duration;

use bytes::Bytes;
use sinew_wire::ServiceInstance;
use sinew_wire::call::{Flags, Inquiry};

use crate::calls::builder::CallBuilder;
use crate::calls::reply::Reply;
use crate::client::Client;
use crate::error::calls::CallError;
use crate::schema::Description;

impl Client {
    /// Fetches the host, health and [schema](crate::Schema) of an instance that [`Client::lookup`] has returned. Its SDK
    /// answers, also while the instance is busy or takes no calls. It needs the permission to call the procedure.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// As [`CallBuilder::send`]. [`CallError::Refused`] if the instance's SDK is older than release 0.2.0, and
    /// [`CallError::NoProvider`] if the instance is gone or is no procedure.
    pub async fn describe(&self, instance: &ServiceInstance, deadline: Duration) -> Result<Description, CallError> {
        self.inquiring(instance, Inquiry::Describe).deadline(deadline).inquire(Bytes::new()).await?.json()
    }

    /// Changes the [weight](crate::ServeBuilder::weight) of a running instance, which keeps it until its program ends. It
    /// needs the permission to call the procedure, and `manage` for `$admin`.
    ///
    /// Cancel safe, but the weight may have changed.
    ///
    /// # Errors
    /// As [`Client::describe`]. [`CallError::Refused`] if the weight is above 10,000.
    pub async fn set_weight(&self, instance: &ServiceInstance, weight: u16) -> Result<(), CallError> {
        self.inquiring(instance, Inquiry::SetWeight).inquire(weight.to_string().into()).await.map(drop)
    }

    fn inquiring(&self, instance: &ServiceInstance, inquiry: Inquiry) -> CallBuilder {
        let mut call = self.calling(&instance.name).instance(instance);
        call.options.inquiry = Some(inquiry);
        call.headers = instance.version_header();
        call
    }
}

impl CallBuilder {
    async fn inquire(self, body: Bytes) -> Result<Reply, CallError> {
        self.spec(Flags::default(), body)?.unary(&self.client).await
    }
}
