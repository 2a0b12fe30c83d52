//! A password or token, and the pin that says which nodes may get it.

use std::sync::Arc;

use futures::future::BoxFuture;
use sinew_wire::SecretLogin;

use crate::error::messages::ConnectError;

type Source = Box<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// What a program gives the builder instead of an identity file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) pin: Option<String>,
    pub(crate) login: Option<Arc<Login>>,
}

pub(crate) struct Login {
    user: Option<String>,
    source: Source,
    /// Whether the source can have another secret later.
    pub(crate) is_renewable: bool,
}

impl Login {
    pub(crate) fn new(user: Option<String>, source: Source) -> Arc<Self> {
        Arc::new(Self { user, source, is_renewable: true })
    }

    pub(crate) fn fixed(user: Option<String>, secret: String) -> Arc<Self> {
        let source: Source = Box::new(move || Box::pin(std::future::ready(Ok(secret.clone()))));
        Arc::new(Self { user, source, is_renewable: false })
    }

    /// The login for the next connection or renewal.
    pub(crate) async fn current(&self) -> Result<SecretLogin, ConnectError> {
        let mut secret = (self.source)().await.map_err(ConnectError::NoToken)?;
        if self.user.is_none() {
            // A token often comes from a file or from a command's output.
            secret = secret.trim_start_matches('\u{feff}').trim().to_owned();
        }

        let bytes = secret.len() + self.user.as_ref().map_or(0, String::len);
        if bytes > SecretLogin::MAX_BYTES {
            return Err(ConnectError::Login(format!(
                "a login has at most {} bytes, not {bytes}",
                SecretLogin::MAX_BYTES
            )));
        }
        Ok(SecretLogin { user: self.user.clone(), secret })
    }
}

debug_fields!(Login, user);
