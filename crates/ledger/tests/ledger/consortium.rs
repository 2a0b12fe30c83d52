//! Four nodes in four realms and their operators, as real processes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use serde_json::Value;
use sinew_client::streams::{ReadEvent, Start};
use sinew_client::{CallError, Client, Identity};

pub(crate) const LEDGER: &str = env!("CARGO_BIN_EXE_sinew-ledger");
pub(crate) const NAMES: [&str; 4] = ["a", "b", "c", "d"];
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// `cargo test --workspace` has built the node. A test of this package alone builds it if it is missing.
pub(crate) static SINEW: LazyLock<PathBuf> = LazyLock::new(|| {
    let sinew = Path::new(LEDGER).with_file_name("sinew");
    if !sinew.exists() {
        assert!(Command::new(env!("CARGO")).args(["build", "--package", "sinew"]).status().unwrap().success());
    }
    sinew
});

pub(crate) async fn until<T>(what: &str, mut found: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = found().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

pub(crate) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// A directory and the processes that run in it.
pub(crate) struct Consortium {
    pub(crate) processes: BTreeMap<String, Child>,
    pub(crate) servers: Vec<String>,
    files: tempfile::TempDir,
}

impl Drop for Consortium {
    fn drop(&mut self) {
        for name in self.processes.keys().cloned().collect::<Vec<_>>() {
            self.kill(&name);
            if std::thread::panicking() {
                eprintln!("--- {name}\n{}", self.log(&name));
            }
        }
    }
}

impl Consortium {
    pub(crate) fn empty() -> Self {
        Self { processes: BTreeMap::new(), servers: Vec::new(), files: tempfile::tempdir().unwrap() }
    }

    /// Starts the nodes and creates the ledger `l`.
    pub(crate) async fn new() -> Self {
        let mut all = Self::empty();
        NAMES.iter().for_each(|name| all.start_node(name, "tls://127.0.0.1:0"));
        all.create().await;
        all
    }

    pub(crate) fn start_node(&mut self, name: &str, listen: &str) {
        let up = format!("up --json --realm {name} --data-dir {name}-node --listen {listen} --mesh off --admin off");
        self.spawn(&format!("{name}-node"), &SINEW, &format!("{up} --set workers=1"));
    }

    /// Waits for the nodes. Returns the output of `new` for each operator.
    pub(crate) async fn create(&mut self) -> Vec<String> {
        let mut lines = String::new();
        for name in NAMES {
            let ready =
                async || self.log(&format!("{name}-node")).lines().find_map(|line| serde_json::from_str(line).ok());
            let ready: Value = until("a node", ready).await;
            let server = ready["client"][0].as_str().unwrap().to_owned();
            let key = Identity::load_or_create(&self.path(&format!("{name}.id"))).unwrap().peer_id();
            lines += &format!("{name} {key} {server}\n");
            self.servers.push(server);
        }
        fs::write(self.path("operators"), lines).unwrap();
        NAMES
            .map(|name| self.succeeds(&format!("new l --dir {name} --operators operators --identity {name}.id")))
            .into()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    pub(crate) fn command(&self, program: &Path, arguments: &str) -> Command {
        let (mut command, home) = (Command::new(program), self.files.path());
        command.args(arguments.split_whitespace()).current_dir(home).stdin(Stdio::null());
        command.env_clear().env("HOME", home).env("TMPDIR", home);
        command
    }

    pub(crate) fn spawn(&mut self, name: &str, program: &Path, arguments: &str) {
        let log = File::create(self.path(&format!("{name}.log"))).unwrap();
        let child = self.command(program, arguments).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        assert!(self.processes.insert(name.to_owned(), child).is_none());
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    pub(crate) fn run(&mut self, name: &str, flags: &str) {
        self.spawn(name, LEDGER.as_ref(), &format!("run l --dir {name} --identity {name}.id {flags}"));
    }

    pub(crate) fn kill(&mut self, name: &str) {
        let mut child = self.processes.remove(name).unwrap();
        child.kill().and_then(|()| child.wait()).unwrap();
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, arguments: &str) -> String {
        let output = self.command(LEDGER.as_ref(), arguments).output().unwrap();
        assert!(output.status.success(), "{arguments}: {}", text(&output));
        text(&output)
    }

    #[track_caller]
    pub(crate) fn fails(&self, arguments: &str, with: &str) {
        let output = self.command(LEDGER.as_ref(), arguments).output().unwrap();
        assert!(output.status.code() == Some(1) && text(&output).contains(with), "{arguments}: {}", text(&output));
    }

    /// Waits for a report of this operator that satisfies `holds`.
    pub(crate) async fn status(&self, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let read =
            async || serde_json::from_slice(&fs::read(self.path(name).join("status.json")).ok()?).ok().filter(&holds);
        until(what, read).await
    }

    pub(crate) async fn client(&self, number: usize) -> Client {
        Client::builder().server(&self.servers[number]).realm(NAMES[number]).retry_first().connect().await.unwrap()
    }
}

pub(crate) async fn try_append(
    client: &Client,
    id: &str,
    payload: &[u8],
    deadline: Duration,
) -> Result<Value, CallError> {
    client.calling("ledger.l.append").patient().deadline(deadline).header("id", id).send(payload.to_vec()).await?.json()
}

/// Appends `id` as an entry, and repeats the call until it has the receipt.
pub(crate) async fn append(client: Client, id: String) -> Value {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match try_append(&client, &id, id.as_bytes(), PATIENCE).await {
            Ok(receipt) => return receipt,
            Err(error) => assert!(Instant::now() < deadline, "no receipt for {id}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

pub(crate) async fn stream(client: &Client, entries: u64) -> Vec<Vec<u8>> {
    until("the stream", async || client.stream("ledger-l").info().await.ok().filter(|info| info.last_seq >= entries))
        .await;
    let (mut reader, mut payloads) = (client.stream("ledger-l").read(Start::First).await.unwrap(), Vec::new());
    while (payloads.len() as u64) < entries {
        if let ReadEvent::Message(message) = reader.next().await.unwrap() {
            payloads.push(message.payload().to_vec());
        }
    }
    payloads
}
