//! Asks an instance about itself, and changes its weight.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use sinew_wire::ServiceInstance;
use sinew_wire::call::{Flags, Inquiry, MissingNodes};
use tokio::time::Instant;

use crate::calls::builder::CallBuilder;
use crate::calls::reply::Reply;
use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::calls::CallError;
use crate::error::services::LookupError;
use crate::schema::Description;

/// How many instances of a name are asked before describing it fails.
const MAX_ASKED: usize = 3;

/// What [`Client::describe`] takes: the name of a procedure, or one of its instances.
pub trait Describable: Sync {
    /// The instance, or else the name.
    #[doc(hidden)]
    fn instance_or_name(&self) -> Result<&ServiceInstance, &str>;
}

impl Describable for ServiceInstance {
    fn instance_or_name(&self) -> Result<&ServiceInstance, &str> {
        Ok(self)
    }
}

impl Describable for str {
    fn instance_or_name(&self) -> Result<&ServiceInstance, &str> {
        Err(self)
    }
}

impl Describable for String {
    fn instance_or_name(&self) -> Result<&ServiceInstance, &str> {
        Err(self)
    }
}

impl<T: Describable + ?Sized> Describable for &T {
    fn instance_or_name(&self) -> Result<&ServiceInstance, &str> {
        T::instance_or_name(self)
    }
}

impl Client {
    /// Fetches the description and the [schema](crate::Schema) of a procedure, with the version, host and health of the
    /// instance that has answered. The provider's SDK answers, also while it is busy or takes no calls. It needs the
    /// permission to call the procedure.
    ///
    /// `procedure` is a name, or an instance that [`Client::lookup`] has returned. For a name, the instance with the
    /// highest weight is asked, and up to two more if it fails.
    ///
    /// ```no_run
    /// # async fn example(client: sinew_client::Client) -> Result<(), sinew_client::CallError> {
    /// let tool = client.describe("weather.forecast", std::time::Duration::from_secs(5)).await?;
    /// println!("{:?} takes {:?}", tool.about, tool.schema.and_then(|schema| schema.argument));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// As [`CallBuilder::send`]. [`CallError::Refused`] if the instance's SDK is older than release 0.2.0, and
    /// [`CallError::NoProvider`] if the instance is gone or is no procedure.
    pub async fn describe<T: Describable + ?Sized>(
        &self,
        procedure: &T,
        deadline: Duration,
    ) -> Result<Description, CallError> {
        match procedure.instance_or_name() {
            Ok(instance) => self.describe_instance(instance, deadline).await,
            Err(name) => self.describe_name(name, deadline).await,
        }
    }

    async fn describe_instance(
        &self,
        instance: &ServiceInstance,
        deadline: Duration,
    ) -> Result<Description, CallError> {
        let reply = self.inquiring(instance, Inquiry::Describe).deadline(deadline).inquire(Bytes::new()).await?;
        let told: Description = reply.json()?;

        let listed = Some(sinew_search::about(&instance.metadata)).filter(|about| !about.is_empty());
        let about = told.about.or_else(|| listed.map(str::to_owned));
        Ok(Description { about, version: instance.version().map(str::to_owned), ..told })
    }

    /// Each step that may meet a silent node or provider leaves half of the time to the next.
    async fn describe_name(&self, name: &str, deadline: Duration) -> Result<Description, CallError> {
        let until = deadline_in(deadline);
        let report = self.lookup_report(name, deadline / 2).await.map_err(not_looked_up)?;
        let mut instances = report.providers;
        instances.sort_by_key(|instance| Reverse(instance.weight()));
        instances.truncate(MAX_ASKED);

        let missing_nodes = MissingNodes::names(&report.missing, self.connection().map(|connection| connection.node));
        let mut failure = CallError::NoProvider { procedure: name.to_owned(), version: None, missing_nodes };
        for (asked, instance) in instances.iter().enumerate() {
            let left = until.saturating_duration_since(Instant::now());
            match self.describe_instance(instance, if asked + 1 < instances.len() { left / 2 } else { left }).await {
                Ok(description) => return Ok(description),
                // That one instance is gone says nothing about the others.
                Err(CallError::NoProvider { .. }) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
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

fn not_looked_up(error: LookupError) -> CallError {
    match error {
        LookupError::Name(error) => CallError::Name(error),
        LookupError::Refused(refusal) => CallError::Refused(refusal),
        LookupError::Closed => CallError::Closed,
        LookupError::TimedOut(_) => CallError::TimedOut { maybe_executed: false },
        other => CallError::NotSent(other.to_string()),
    }
}
