//! Runs short-lived peers in one process, each a whole node with a new identity.
//!
//! `visitors CLIENT_URL MESH_ADDRESS FIRST COUNT` sends the peers with the numbers from `FIRST` on to the node with these
//! two addresses. Each peer subscribes, serves, publishes and calls, and a client of that node publishes to it and calls
//! it back. The last line of the output says how many of the visits were complete.

use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use sinew_client::{AppError, Client, Request, Serving};
use sinew_node::{Node, Settings};
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Peers that are alive at the same time.
const AT_ONCE: usize = 4;

/// One peer in this many vanishes without a goodbye, like a killed process.
const CRASH_EVERY: usize = 50;

const PATIENCE: Duration = Duration::from_secs(30);

/// The client that stays. It answers a peer's call only after it has reached that peer.
async fn serve_as_host(client: &Client) -> Result<Serving> {
    let mut arrivals = client.subscribe("arrivals.>").await?;
    tokio::spawn(async move { while arrivals.next().await.is_some() {} });

    let greet = async |client: Client, request: Request| {
        let name = std::str::from_utf8(&request.body)?;
        client.publish(format!("{name}.news"), "welcome").await?;
        client.call(format!("{name}.status"), "").await?;
        Ok::<_, AppError>("welcome")
    };
    Ok(client.serve("host.greet").handler_with(client.clone(), greet).await?)
}

async fn start(name: &str, seed: &str) -> Result<Node> {
    let mut settings = Settings::embedded(name);
    settings.name = Some(name.to_owned());
    settings.listen.get_or_insert_default().push("quic://127.0.0.1:0".parse()?);
    settings.mesh.listen = Some(vec!["/ip4/127.0.0.1/udp/0/quic-v1".to_owned()]);
    settings.mesh.bootstrap = vec![seed.to_owned()];
    settings.mesh.mdns = false;
    settings.unix_links = false;
    settings.shards = 1;
    settings.workers = 1;

    Ok(Node::start_with(settings).await?)
}

async fn talk(client: &Client, name: &str) -> Result<()> {
    let mut news = client.subscribe(format!("{name}.>")).await?;
    let _status = client.serve(format!("{name}.status")).handler(async |_| Ok("fine")).await?;

    // The call fails until the two nodes know each other's services.
    while client.call("host.greet", name.to_owned()).await.is_err() {
        sleep(Duration::from_millis(50)).await;
    }

    client.publish(format!("arrivals.{name}"), "hello").await?;
    news.next().await.ok_or("the subscription has ended")?;
    Ok(())
}

/// Each peer has a runtime of its own, because ending that runtime is the only way to crash a node within a process.
fn visit(number: usize, seed: &str) -> Result<()> {
    let name = format!("visitor-{number}");
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let node = runtime.block_on(start(&name, seed))?;
    let connecting = Client::builder().server(format!("memory://{name}")).connect_timeout(PATIENCE).connect();
    let client = runtime.block_on(connecting)?;

    runtime.block_on(async { timeout(PATIENCE, talk(&client, &name)).await })??;

    if !number.is_multiple_of(CRASH_EVERY) {
        runtime.block_on(client.close())?;
        runtime.block_on(node.shutdown());
    }
    Ok(())
}

fn main() -> Result<()> {
    // `cargo bench` runs it without these arguments.
    let [_, server, seed, first, count] = &std::env::args().collect::<Vec<_>>()[..] else { return Ok(()) };
    let first: usize = first.parse()?;
    let end = first + count.parse::<usize>()?;

    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let host = runtime.block_on(sinew_client::connect(server))?;
    let _greeting = runtime.block_on(serve_as_host(&host))?;

    let next = AtomicUsize::new(first);
    let complete = AtomicUsize::new(0);
    let send_visitors = || {
        for number in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|&next| next < end) {
            match visit(number, seed) {
                Ok(()) => _ = complete.fetch_add(1, Ordering::Relaxed),
                Err(error) => eprintln!("visitor {number}: {error}"),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(send_visitors);
        }
    });

    runtime.block_on(host.close())?;
    println!(r#"{{"complete": {}}}"#, complete.into_inner());
    Ok(())
}
