//! The declaration of a procedure.

use std::fmt;
use std::marker::PhantomData;

use super::error::NoError;

/// The application error code of a declared error, unless the declaration names another code.
const DECLARED: u16 = 422;

/// The name of a procedure, with the types of its argument `A`, its result `R` and its error `E`.
///
/// Declare it as a constant in a crate that the callers and the providers share. The compiler then checks both sides.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use sinew_client::{HandlerError, Procedure, ProcedureError};
///
/// #[derive(Serialize, Deserialize)]
/// struct Order { count: u32 }
/// #[derive(Debug, Serialize, Deserialize)]
/// struct Receipt { total: f64 }
/// #[derive(Debug, Serialize, Deserialize)]
/// struct SoldOut { left: u32 }
///
/// const ORDER: Procedure<Order, Receipt, SoldOut> = Procedure::new("shop.order");
///
/// async fn example(client: sinew_client::Client) -> Result<(), sinew_client::Error> {
///     let _serving = ORDER
///         .serve(&client)
///         .handler(async |order, _request| match order.count {
///             0..=5 => Ok(Receipt { total: 2.5 * f64::from(order.count) }),
///             _ => Err(HandlerError::Declared(SoldOut { left: 5 })),
///         })
///         .await?;
///
///     match ORDER.call(&client, &Order { count: 2 }).await {
///         Ok(receipt) => println!("that is {}", receipt.total),
///         Err(ProcedureError::Declared { error, .. }) => println!("only {} are left", error.left),
///         Err(other) => return Err(other.into()),
///     }
///     Ok(())
/// }
/// ```
///
/// The argument, the result and the error are JSON on the wire, so callers and providers in other languages work with
/// the procedure. Their empty payload is read as `null`, and their bare text as a string.
///
/// # What the compiler rejects
///
/// A wrong argument:
///
/// ```compile_fail,E0308
/// const SQUARE: sinew_client::Procedure<u32, u64> = sinew_client::Procedure::new("math.square");
/// # async fn example(client: sinew_client::Client) {
/// let _square = SQUARE.call(&client, &"twelve").await;
/// # }
/// ```
///
/// A wrong result, at the caller and at the provider:
///
/// ```compile_fail,E0308
/// # const SQUARE: sinew_client::Procedure<u32, u64> = sinew_client::Procedure::new("math.square");
/// # async fn example(client: sinew_client::Client) {
/// let _square: String = SQUARE.call(&client, &12).await.unwrap();
/// # }
/// ```
///
/// ```compile_fail,E0308
/// # const SQUARE: sinew_client::Procedure<u32, u64> = sinew_client::Procedure::new("math.square");
/// # async fn example(client: sinew_client::Client) {
/// let _serving = SQUARE.serve(&client).handler(async |number, _| Ok(number.to_string())).await;
/// # }
/// ```
///
/// An error that the procedure has not declared:
///
/// ```compile_fail,E0308
/// # use sinew_client::HandlerError;
/// # const SQUARE: sinew_client::Procedure<u32, u64> = sinew_client::Procedure::new("math.square");
/// # async fn example(client: sinew_client::Client) {
/// let _serving = SQUARE.serve(&client).handler(async |_, _| Err(HandlerError::Declared(7_u8))).await;
/// # }
/// ```
pub struct Procedure<A, R, E = NoError> {
    name: &'static str,
    pub(super) error_code: u16,
    types: PhantomData<fn(A) -> Result<R, E>>,
}

impl<A, R, E> Procedure<A, R, E> {
    /// Declares a procedure. The name must be a valid topic, which is checked when the procedure is called or served.
    pub const fn new(name: &'static str) -> Self {
        Self { name, error_code: DECLARED, types: PhantomData }
    }

    /// Sets the application error code with which the declared error is sent. Default 422.
    ///
    /// A caller reads only an error with this code as an `E`, so a provider in another language must use the code too.
    #[must_use]
    pub const fn error_code(self, code: u16) -> Self {
        Self { error_code: code, ..self }
    }

    /// The name of the procedure.
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

// The derives would demand these traits of the three types.
impl<A, R, E> Clone for Procedure<A, R, E> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, R, E> Copy for Procedure<A, R, E> {}

impl<A, R, E> fmt::Debug for Procedure<A, R, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Procedure").field(&self.name).finish()
    }
}
