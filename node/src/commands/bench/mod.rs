//! `sinew bench`: measures a node through the public SDK.

mod arrivals;
pub(super) mod call;
pub(super) mod embedded;
pub(super) mod growth;
mod pace;
mod payload;
pub(super) mod publish;
mod report;
pub(super) mod serve;
mod source;
pub(super) mod streams;
pub(super) mod subscribe;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use sinew_client::{Client, Reconnect};

use super::connect::{connect, connect_beside};
use crate::cli::Common;
use crate::output::Output;
use crate::runtime::raise_file_limit;

/// Connections that are opened together and, over QUIC, share a UDP socket. With a socket each, socket buffers would
/// dominate the measurement; with one for all, packet loss in bursts of replies would.
const PER_SOCKET: usize = 64;

/// Warns even with `--quiet`, because the figures of an unoptimised build are misleading.
pub(super) fn warn_if_unoptimised(output: Output) {
    if sinew_node::IS_UNOPTIMISED {
        output.say_always(
            "warning: this sinew was built without optimisation, so it is several times slower than it can be; \
             to measure, install it with `cargo install --locked --path node`",
        );
    }
}

/// Opens `n` connections. They never reconnect, because that would distort the result.
async fn connections(common: &Common, n: u32, name: &'static str) -> anyhow::Result<Vec<Client>> {
    raise_file_limit();
    let n = n as usize;
    let mut clients = Vec::with_capacity(n);
    while clients.len() < n {
        let first = connect(common, name, Reconnect::never()).await?;
        let others = (n - clients.len()).min(PER_SOCKET) - 1;
        let others = stream::iter(0..others).map(|_| connect_beside(common, name, &first)).buffered(PER_SOCKET);
        clients.extend(others.try_collect::<Vec<_>>().await?);
        clients.push(first);
    }
    Ok(clients)
}

/// Closes the connections. Errors no longer affect the result.
async fn close(clients: &[Client]) {
    let _ended = join_all(clients.iter().map(Client::close)).await;
}
