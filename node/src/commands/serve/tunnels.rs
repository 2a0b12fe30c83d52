//! The provider's end of a tunnel: how it is opened, and `sinew serve --tcp`.

use std::time::Duration;

use sinew_client::{AppError, Request};
use tokio::time::timeout;

use crate::commands::forward::Socket;
use crate::logging::ConnectionLog;

/// The application error for a target that has reset the connection.
const BAD_TARGET: u16 = 502;

/// How long this provider may take to open a tunnel. The rest of the caller's deadline is left for other providers.
pub(super) fn opening_time(request: &Request) -> Duration {
    request.time_left() / 3
}

/// Accepts a tunnel, and logs who has opened it.
pub(super) fn accept(request: &Request, log: &ConnectionLog) {
    request.accept();
    log.write(format_args!("connection from {}", caller(request)));
}

/// Declines a tunnel, so that the node tries another provider, and logs why.
pub(super) fn decline(request: &Request, reason: &str, log: &ConnectionLog) -> AppError {
    let (shown, logged) = split(request, reason);
    log.write(format_args!("declined a connection from {}: {logged}", caller(request)));
    request.decline(shown)
}

/// What the caller and the log get of a failure. Its text names the target, which the provider has not chosen to show.
fn split(request: &Request, failure: &str) -> (String, String) {
    match request.failure_reference() {
        Some(reference) => (reference.notice(), format!("{failure} (reference {reference})")),
        None => (failure.to_owned(), failure.to_owned()),
    }
}

fn caller(request: &Request) -> String {
    match &request.login {
        Some(login) => format!("{login} ({})", request.caller),
        None => request.caller.to_string(),
    }
}

/// Connects one caller to a TCP target.
pub(super) async fn connect(target: String, mut request: Request, log: ConnectionLog) -> Result<(), AppError> {
    let tunnel = request.tunnel()?;

    // The caller's deadline includes the lookup of the name. A slow lookup goes on, and serves the next tunnel.
    let limit = opening_time(&request);
    let socket = match timeout(limit, crate::tcp::connect(&target)).await {
        Ok(connected) => connected.and_then(Socket::new).map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {limit:.1?}")),
    };
    let socket = socket.map_err(|cause| decline(&request, &format!("can't connect to {target}: {cause}"), &log))?;
    accept(&request, &log);

    socket.join(tunnel).await.map_err(|error| {
        let (shown, logged) = split(&request, &format!("{target}: {error}"));
        log.write(format_args!("lost a connection from {}: {logged}", caller(&request)));
        AppError::new(BAD_TARGET, shown)
    })
}
