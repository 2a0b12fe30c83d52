//! Runs many leaves in one process, each a whole node with a key and a subscriber to `down.>`.
//!
//! `fleet HUB_URL COUNT DIRECTORY` prints `ready` when all have started, and `heard N` each time that every leaf has got
//! another message. It runs until it is killed.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use sinew_client::{Event, Identity};
use sinew_node::{Node, Settings};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

async fn start(hub: &str, name: &str, directory: &Path) -> Result<Node> {
    let (mut settings, identity) = (Settings::embedded(name), directory.join(format!("{name}.id")));
    Identity::load_or_create(&identity)?;
    (settings.uplink_identity, settings.uplink_hub) = (Some(identity), vec![hub.parse()?]);
    (settings.uplink_send, settings.uplink_receive) = (vec!["up.>".to_owned()], vec!["down.>".to_owned()]);
    (settings.mesh.listen, settings.shards, settings.workers) = (Some(Vec::new()), 1, 1);
    settings.limits.plan_cache = 16;
    Ok(Node::start_with(settings).await?)
}

async fn run(hub: &str, count: usize, directory: &Path) -> Result<()> {
    let (mut nodes, heard) = (Vec::new(), Arc::new(AtomicUsize::new(0)));
    for number in 0..count {
        let name = format!("leaf{number}");
        nodes.push(start(hub, &name, directory).await?);
        let mut down = sinew_client::connect(format!("memory://{name}")).await?.subscribe("down.>").await?;
        let heard = Arc::clone(&heard);
        tokio::spawn(async move {
            while let Some(event) = down.next().await {
                if matches!(event, Event::Message(_))
                    && let total = heard.fetch_add(1, Ordering::Relaxed) + 1
                    && total.is_multiple_of(count)
                {
                    println!("heard {}", total / count);
                }
            }
        });
    }
    println!("ready");
    std::future::pending().await
}

fn main() -> Result<()> {
    // `cargo bench` runs it without these arguments.
    let [_, hub, count, directory] = &std::env::args().collect::<Vec<_>>()[..] else { return Ok(()) };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(run(hub, count.parse()?, Path::new(directory)))
}
