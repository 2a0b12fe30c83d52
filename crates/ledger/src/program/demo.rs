//! `sinew-ledger demo`: four nodes in four realms and their four operators, as processes on this host.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, future};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use serde_json::Value;
use sinew_client::streams::{ReadEvent, Start};
use sinew_client::{Client, Identity};
use sinew_ledger::Lie;
use tokio::time::{Instant, sleep, timeout};

use crate::directory::Directory;
use crate::mirror::{entries_of, stream_of};
use crate::run::end_requested;
use crate::status::Status;
use crate::verify::verify;

const LEDGER: &str = "shipments";
/// The last one is the liar.
const OPERATORS: [&str; 4] = ["acme", "bolt", "cargo", "dock"];
const ENTRIES: usize = 12;
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Make the operator dock lie
    #[arg(long, value_name = "HOW")]
    lie: Option<Lie>,
    /// End after the tour, instead of at Ctrl-C
    #[arg(long)]
    exit: bool,
    /// The program that runs the nodes [default: sinew beside this program, or on the PATH]
    #[arg(long, value_name = "FILE")]
    sinew: Option<PathBuf>,
}

/// The processes, which end before their files are removed.
struct Stage {
    children: Vec<Child>,
    files: tempfile::TempDir,
}

impl Drop for Stage {
    fn drop(&mut self) {
        for child in self.children.iter_mut().rev() {
            let _ended = child.kill().and_then(|()| child.wait());
        }
    }
}

impl Stage {
    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// Starts a process, and returns the first line of its output that has `ready` in it.
    async fn start(&mut self, program: &Path, arguments: &str, log: &str, ready: &str) -> Result<String> {
        let (mut command, output) = (Command::new(program), File::create(self.path(log))?);
        for (variable, _) in env::vars_os().filter(|(variable, _)| variable.as_encoded_bytes().starts_with(b"SINEW_")) {
            command.env_remove(variable);
        }
        command.args(arguments.split_whitespace()).current_dir(self.files.path()).env("SINEW_CONTEXT", "none");
        let child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn();
        self.children.push(child.with_context(|| format!("cannot start {}", program.display()))?);
        let deadline = Instant::now() + PATIENCE;
        loop {
            let has_ended = self.children.last_mut().is_some_and(|child| !matches!(child.try_wait(), Ok(None)));
            let text = fs::read_to_string(self.path(log))?;
            if let Some(line) = text.split_inclusive('\n').find(|line| line.contains(ready) && line.ends_with('\n')) {
                return Ok(line.to_owned());
            }
            ensure!(!has_ended && Instant::now() < deadline, "{} did not start: {text}", program.display());
            sleep(Duration::from_millis(20)).await;
        }
    }
}

pub(crate) async fn demo(options: Options) -> Result<()> {
    let end = end_requested()?;
    let mut stage = Stage { children: Vec::new(), files: tempfile::Builder::new().prefix("sinew-ledger-").tempdir()? };
    tokio::select! {
        toured = tour(&mut stage, &options) => toured,
        () = end => Ok(()),
    }
}

/// Returns the URLs of the nodes.
async fn set_up(stage: &mut Stage, options: &Options) -> Result<Vec<String>> {
    let program = env::current_exe()?;
    let named = options.sinew.as_deref().map(std::path::absolute).transpose()?;
    let beside = Some(program.with_file_name("sinew")).filter(|beside| beside.exists());
    let sinew = named.or(beside).unwrap_or_else(|| "sinew".into());
    let (mut servers, mut lines) = (Vec::new(), String::new());
    for name in OPERATORS {
        let up = format!(
            "up --json --realm {name} --data-dir {name}-node --listen tls://127.0.0.1:0 --mesh off --admin off"
        );
        let ready: Value =
            serde_json::from_str(&stage.start(&sinew, &up, &format!("{name}-node.log"), "\"ready\"").await?)?;
        let server = ready["client"][0].as_str().context("the node names no listener")?.to_owned();
        lines +=
            &format!("{name} {} {server}\n", Identity::load_or_create(&stage.path(&format!("{name}.id")))?.peer_id());
        servers.push(server);
    }
    fs::write(stage.path("operators"), &lines)?;
    println!("Four operators keep the ledger {LEDGER}. Each has a node in a realm of its own:\n\n{lines}");
    for name in OPERATORS {
        Directory::create(stage.path(name), LEDGER, &stage.path("operators"))?;
        let mut run = format!("run {LEDGER} --dir {name} --identity {name}.id");
        if let Some(lie) = options.lie.filter(|_| name == OPERATORS[3]).and_then(|lie| lie.to_possible_value()) {
            println!("{name} lies. Its orders: {}.\n", lie.get_help().map(ToString::to_string).unwrap_or_default());
            run += &format!(" --lie {}", lie.get_name());
        }
        stage.start(&program, &run, &format!("{name}.log"), "ledger ready").await?;
    }
    Ok(servers)
}

async fn read_stream(client: &Client) -> Result<Vec<Vec<u8>>> {
    let mut reader = loop {
        match client.stream(stream_of(LEDGER)).read(Start::First).await {
            Ok(reader) => break reader,
            Err(_not_created_yet) => sleep(Duration::from_millis(50)).await,
        }
    };
    let mut entries = Vec::new();
    while entries.iter().filter(|entry: &&Vec<u8>| entry.starts_with(b"{\"parcel\"")).count() < ENTRIES {
        if let ReadEvent::Message(message) = reader.next().await? {
            entries.push(message.payload().to_vec());
        }
    }
    Ok(entries)
}

async fn tour(stage: &mut Stage, options: &Options) -> Result<()> {
    let (servers, mut clients) = (set_up(stage, options).await?, Vec::new());
    let honest = &OPERATORS[..if options.lie.is_some() { 3 } else { 4 }];
    for (name, server) in honest.iter().zip(&servers) {
        clients.push(Client::builder().server(server).realm(*name).connect().await?);
    }
    for (parcel, (name, client)) in (1..=ENTRIES).zip(honest.iter().zip(&clients).cycle()) {
        let (entry, started) = (format!("{{\"parcel\":{parcel}}}"), Instant::now());
        let reply = client.calling(format!("ledger.{LEDGER}.append")).deadline(PATIENCE).send(entry.clone()).await?;
        let receipt: Value = reply.json()?;
        let path = if receipt["batch"]["kind"] == "prevote" { "fast" } else { "ordinary" };
        println!(
            "{name:5} appends {entry:13}  entry {:2}, {path} path, {} ms",
            receipt["index"].to_string(),
            started.elapsed().as_millis()
        );
        fs::write(stage.path("receipt.json"), reply.body)?;
    }
    let mut streams = Vec::new();
    for client in &clients {
        streams.push(timeout(PATIENCE, read_stream(client)).await.context("a stream stays incomplete")??);
    }
    if streams.iter().any(|stream| *stream != streams[0]) {
        bail!("the streams of the honest operators differ");
    }
    println!("\nThe streams of {} are equal.\n", honest.join(", "));
    println!("{}\n", verify(&[stage.path("receipt.json")], &stage.path("operators"), None)?.concat());
    // Let the heartbeats and the next report catch up.
    sleep(Duration::from_millis(600)).await;
    println!("{}", Status::read(&Directory::open(stage.path(OPERATORS[0]), LEDGER)?)?);
    if options.exit {
        return Ok(());
    }
    let at = |number: usize| format!("--server {} --realm {}", servers[number], OPERATORS[number]);
    println!("The operators run until Ctrl-C. In another terminal, try:\n\n  cd {}", stage.files.path().display());
    println!("  sinew call {} ledger.{LEDGER}.append hello >receipt.json", at(0));
    println!("  sinew sub {} {} --from first --no-follow", at(1), entries_of(LEDGER));
    println!(
        "  sinew-ledger verify receipt.json --operators operators\n  sinew-ledger status {LEDGER} --dir {}",
        OPERATORS[2]
    );
    future::pending().await
}
