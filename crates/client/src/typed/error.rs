//! The errors of a declared procedure, at its caller and in its handler.

use std::any::Any;
use std::error::Error as StdError;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::error::calls::{AppError, CallError, Executed};
use crate::error::text::with_sources;

/// The error type of a [`Procedure`](crate::Procedure) that declares none. It has no values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoError {}

/// Why a call of a [`Procedure`](crate::Procedure) failed. `?` converts it to [`Error`] and to [`HandlerError`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcedureError<E = NoError> {
    /// The procedure has returned the error that it declares.
    #[non_exhaustive]
    Declared {
        /// The declared error.
        error: E,
        /// The same error as it has arrived, which is a [`CallError::Application`].
        cause: CallError,
    },
    /// The call has failed in another way.
    Call(CallError),
}

impl<E> ProcedureError<E> {
    /// The declared error, if the procedure has returned it.
    pub const fn declared(&self) -> Option<&E> {
        match self {
            Self::Declared { error, .. } => Some(error),
            Self::Call(_) => None,
        }
    }

    /// Whether the procedure was executed, as far as is known.
    pub const fn executed(&self) -> Executed {
        self.call_error().executed()
    }

    const fn call_error(&self) -> &CallError {
        let (Self::Declared { cause, .. } | Self::Call(cause)) = self;
        cause
    }
}

impl<E> fmt::Display for ProcedureError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.call_error() {
            CallError::Application { body, .. } if body.is_empty() => {
                f.write_str("the procedure has returned an error")
            }
            CallError::Application { body, .. } => f.write_str(&String::from_utf8_lossy(body)),
            other => other.fmt(f),
        }
    }
}

impl<E: fmt::Debug> StdError for ProcedureError<E> {
    /// The source of an application error names its code, and does not repeat its text.
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        // A handler finds the code here, because it cannot downcast to this type without knowing `E`.
        let CallError::Application { code, .. } = self.call_error() else { return None };
        Some(&CODES[usize::from(*code)])
    }
}

/// The code of an application error, as the source of a [`ProcedureError`].
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("application error {0}")]
struct Code(u16);

/// A source must be borrowed, and a [`CallError`] holds no [`Code`] that it could lend.
static CODES: [Code; 1 << 16] = {
    let mut codes = [Code(0); 1 << 16];
    let mut code = u16::MAX;
    while code > 0 {
        codes[code as usize] = Code(code);
        code -= 1;
    }
    codes
};

impl<E> From<ProcedureError<E>> for Error {
    fn from(error: ProcedureError<E>) -> Self {
        let (ProcedureError::Declared { cause, .. } | ProcedureError::Call(cause)) = error;
        Self::Call(cause)
    }
}

/// The error that the handler of a [`Procedure`](crate::Procedure) returns.
///
/// `?` makes one from any error, from an `anyhow::Error`, from a `Box<dyn Error + Send + Sync>` and from a text:
///
/// | the error is | the caller gets |
/// |---|---|
/// | an `E`, also as the declared error of a nested call | the declared error |
/// | an [`AppError`] | its code and body |
/// | the application error of a nested call | its code and text |
/// | anything else | code 1, and the error's text with its sources, or [a reference to it](AppError) |
///
/// `?` takes an `E` only if `E` implements `std::error::Error`. Otherwise return [`HandlerError::Declared`]. anyhow's
/// `bail!` does not convert its error, so use it in a helper that returns `anyhow::Result`, and call that with `?`.
///
/// ```
/// use sinew_client::{AppError, Client, HandlerError, Procedure, Request};
///
/// const PRICE: Procedure<u32, f64> = Procedure::new("shop.price");
///
/// async fn total(client: Client, item: String, request: Request) -> Result<f64, HandlerError> {
///     request.login.as_ref().ok_or_else(|| AppError::new(401, "log in first"))?;
///     let item = item.parse()?;
///     let price = PRICE.calling(&client).parent(&request).send(&item).await?;
///     Ok(price * 1.2)
/// }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandlerError<E = NoError> {
    /// The error that the procedure declares.
    Declared(E),
    /// Any other error. The caller gets it as a [`CallError::Application`].
    Other(AppError),
}

impl<E: Serialize> HandlerError<E> {
    /// The error as it is sent. `code` is that of the declared error.
    pub(super) fn encode(self, code: u16) -> AppError {
        match self {
            Self::Declared(error) => AppError::json(code, &error),
            Self::Other(error) => error,
        }
    }
}

impl<E: 'static, T: Into<Box<dyn StdError + Send + Sync>> + 'static> From<T> for HandlerError<E> {
    fn from(error: T) -> Self {
        // Rust allows no second implementation for `E`, so the type is recognised at run time.
        let mut error = Some(error);
        if let Some(declared) = take_declared(&mut error) {
            return Self::Declared(declared);
        }
        if let Some(own) = (&mut error as &mut dyn Any).downcast_mut().and_then(Option::<AppError>::take) {
            return Self::Other(own);
        }

        let error = error.expect("no other error is taken").into();
        let mut chain = std::iter::successors(Some(&*error as &dyn StdError), |&error| error.source());
        Self::Other(chain.find_map(application_error).unwrap_or_else(|| AppError::unexpected(with_sources(&*error))))
    }
}

/// Takes the value out of an `Option` that holds an `E`, or a nested call's declared `E`.
fn take_declared<E: 'static>(error: &mut dyn Any) -> Option<E> {
    if let Some(own) = error.downcast_mut::<Option<E>>() {
        return own.take();
    }

    let nested = error.downcast_mut::<Option<ProcedureError<E>>>()?;
    match nested.take_if(|nested| nested.declared().is_some())? {
        ProcedureError::Declared { error, .. } => Some(error),
        ProcedureError::Call(_) => None,
    }
}

fn application_error(error: &(dyn StdError + 'static)) -> Option<AppError> {
    if let Some(Code(code)) = error.source().and_then(|source| source.downcast_ref()) {
        return Some(AppError::passed_on(*code, error.to_string()));
    }

    let call = match error.downcast_ref() {
        Some(Error::Call(call)) => call,
        _ => error.downcast_ref()?,
    };
    let CallError::Application { code, body } = call else { return None };
    Some(AppError::passed_on(*code, body.clone()))
}
