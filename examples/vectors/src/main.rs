//! Serves `vectors.put` and `vectors.find`.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use sinew_client::{AppError, Client, Identity, Request, Response};
use sinew_vectors::calls::{FIND, PUT};
use sinew_vectors::index::{Index, THREADS};

const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Serves a nearest-neighbour index to a Sinew realm.
#[derive(Parser)]
struct Options {
    /// Components of each vector
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    dimensions: u16,
    /// Load the index from this file, and save it there
    #[arg(long)]
    file: Option<String>,
    /// Refuse new vectors beyond this number
    #[arg(long, default_value_t = 1_000_000)]
    max_vectors: usize,
    /// The node to connect to
    #[arg(long, env = "SINEW_SERVER", default_value = "tls://127.0.0.1:4400")]
    server: String,
    /// The node's realm
    #[arg(long, env = "SINEW_REALM")]
    realm: Option<String>,
    /// The key file to connect with
    #[arg(long, env = "SINEW_IDENTITY")]
    identity: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let file = options.file.as_deref();
    let index = Arc::new(Index::open(options.dimensions.into(), options.max_vectors, file)?);
    let save = || file.map_or(Ok(()), |file| index.save(file));
    // Fails now if the file is not writable, before any vector is accepted.
    save()?;
    let client = connect(&options).await?;
    let mut stop = pin!(stop_signal()?);
    let puts = client.serve(PUT).about("Stores or deletes an embedding vector by its id").concurrency(1);
    let puts = puts.handler_with(Arc::clone(&index), put).await?;
    let finds = client.serve(FIND).about("Searches the nearest, most similar embedding vectors").idempotent();
    let finds = finds.concurrency(THREADS as u32 / 2).handler_with(Arc::clone(&index), find).await?;
    println!("serving {PUT} and {FIND}");
    let ended = loop {
        tokio::select! {
            _ = &mut stop => break tokio::try_join!(puts.stop(), finds.stop()),
            reason = puts.ended() => break Err(reason),
            reason = finds.ended() => break Err(reason),
            () = tokio::time::sleep(SAVE_INTERVAL) => save().unwrap_or_else(|error| eprintln!("{error:#}")),
        }
    };
    save()?;
    ended?;
    Ok(client.close().await?)
}

async fn connect(options: &Options) -> anyhow::Result<Client> {
    let mut builder = Client::builder().name("vectors").server(&options.server);
    if let Some(path) = &options.identity {
        builder = builder.identity(Identity::load(path)?);
    }
    if let Some(realm) = &options.realm {
        builder = builder.realm(realm);
    }
    Ok(builder.connect().await?)
}

async fn put(index: Arc<Index>, request: Request) -> Result<(), AppError> {
    let id = number(&request, "id")?.ok_or_else(|| AppError::new(400, "the header id is missing"))?;
    if request.body.is_empty() { index.remove(id) } else { index.put(id, &vector(&request)?) }
}

async fn find(index: Arc<Index>, request: Request) -> Result<Response, AppError> {
    match number(&request, "count")?.unwrap_or(10) {
        count @ 1..=1_000 => Response::json(&index.find(&vector(&request)?, count as usize)?),
        _ => Err(AppError::new(400, "the header count must be from 1 to 1000")),
    }
}

fn number(request: &Request, header: &str) -> Result<Option<u64>, AppError> {
    let parsed = request.headers().get(header).map(|value| String::from_utf8_lossy(value).trim().parse());
    parsed.transpose().map_err(|_| AppError::new(400, format!("the header {header} must be a whole number")))
}

fn vector(request: &Request) -> Result<Vec<f32>, AppError> {
    match request.body.as_chunks() {
        (components, []) => Ok(components.iter().copied().map(f32::from_le_bytes).collect()),
        _ => Err(AppError::new(400, "the payload must consist of little-endian f32 values, 4 bytes each")),
    }
}

#[cfg(unix)]
fn stop_signal() -> std::io::Result<impl Future> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

#[cfg(not(unix))]
fn stop_signal() -> std::io::Result<impl Future> {
    Ok(tokio::signal::ctrl_c())
}
