//! `--embed`: runs a benchmark against a node inside the same process, on the same thread.

use std::path::Path;
use std::time::{Duration, Instant};

use sinew_client::Publisher;
use sinew_node::{Loader, Node, Settings};

use crate::cli::Common;
use crate::exit::{Code, failure};

/// Pause between two probes for a subscriber.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `bench`. With a configuration file, starts that node first and points the common flags at its first listener.
pub(crate) async fn with_node(
    file: Option<&Path>,
    mut common: Common,
    bench: impl AsyncFnOnce(&Common) -> anyhow::Result<Code>,
) -> anyhow::Result<Code> {
    let Some(file) = file else { return bench(&common).await };
    let config = Loader::new(Settings::embedded("bench")).file(file)?.finish()?.settings();
    common.realm = Some(config.realm.clone());
    let node = Node::start_with(config).await?;
    common.set_servers(node.client_addresses().first().cloned());
    let result = bench(&common).await;
    node.shutdown().await;
    result
}

/// Waits until the new node has joined its mesh and reaches a subscriber. `bench sub` ignores the empty probe message.
pub(super) async fn wait_for_subscriber(publisher: &Publisher, timeout: Duration) -> anyhow::Result<()> {
    let start = Instant::now();
    while publisher.publish_acked("", timeout).await?.delivered == 0 {
        if start.elapsed() > timeout {
            let problem = format!("no subscriber within {timeout:?}; start `sinew bench sub` and check mesh.bootstrap");
            return Err(failure(Code::NobodyThere, problem));
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    Ok(())
}
