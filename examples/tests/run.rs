//! Runs the examples as processes. `cargo test -p sinew-examples` builds them first.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use sinew_node::{Node, Settings};
use sinew_tests::{isolate, signal, soon};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};

struct Output<R>(Lines<BufReader<R>>);

impl<R: AsyncRead + Unpin> Output<R> {
    /// Skips to the next line that contains `text`.
    async fn find(&mut self, text: &str) -> Result<String> {
        let search = async {
            loop {
                let line = self.0.next_line().await?.with_context(|| format!("no line with {text:?}"))?;
                if line.contains(text) {
                    return Ok(line);
                }
            }
        };
        soon(text, search).await?
    }
}

struct Example {
    child: Child,
    output: Output<ChildStdout>,
}

impl Example {
    fn start(dir: &Path, name: &str, arguments: &[&str]) -> Result<Self> {
        let test = std::env::current_exe()?;
        let mut profile = test.ancestors().nth(2).context("target/<profile>/deps/<test>")?.to_owned();
        // With a separate build directory, only the target directory has the examples.
        if let Some(target) = std::env::var_os("CARGO_TARGET_DIR")
            && !profile.join("examples").join(name).exists()
        {
            profile = PathBuf::from(target).join(profile.file_name().context("a profile")?);
        }
        let mut command = Command::new(profile.join("examples").join(name));
        isolate(&mut command).args(arguments).env("SINEW_SERVER", server(dir)).env_remove("RUST_LOG");
        let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("is the example built?")?;
        let output = Output(BufReader::new(child.stdout.take().context("stdout is piped")?).lines());
        Ok(Self { child, output })
    }

    async fn ends_with(mut self, text: &str) -> Result<String> {
        let line = self.output.find(text).await?;
        ensure!(soon("the exit", self.child.wait()).await??.success(), "failed after {line:?}");
        Ok(line)
    }

    fn interrupt(self) -> Result<Self> {
        signal(self.child.id().context("is running")?, Signal::INT)?;
        Ok(self)
    }
}

fn server(dir: &Path) -> String {
    format!("unix://{}/node.sock", dir.display())
}

async fn node(dir: &Path) -> Result<Node> {
    let mut settings = Settings::embedded("test");
    settings.listen = Some(vec![server(dir).parse()?]);
    settings.mesh.listen = Some(Vec::new());

    Ok(Node::start_with(settings).await?)
}

#[tokio::test]
async fn jobs_are_served_rejected_streamed_and_cancelled() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let _node = node(dir.path()).await?;
    let jobs = |arguments| Example::start(dir.path(), "jobs", arguments);
    let mut caller = jobs(&["call", "20", "10"])?;
    let mut provider = jobs(&["serve"])?;
    caller.output.find("job-3 was rejected: TooWide(20000)").await?;
    caller.ends_with("19 of 20 succeeded").await?;
    provider.output.find("serving").await?;
    jobs(&["file", "4"])?.ends_with("equal: true").await?;
    jobs(&["cancel"])?.ends_with("Elapsed").await?;
    provider.output.find("gave up unwanted").await?;
    provider.interrupt()?.ends_with("waiting for 0 open jobs").await.map(drop)
}

#[tokio::test]
async fn the_gateway_waits_for_its_node_and_every_reading_arrives() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let gateway = |arguments| Example::start(dir.path(), "gateway", arguments);
    let mut worker = gateway(&["work"])?;
    worker.output.find("cannot connect yet").await?;
    let _node = node(dir.path()).await?;
    worker.output.find("0 topics").await?;
    let sensors = gateway(&["run", "7", "20"])?;
    worker.output.find("7 topics").await?;
    let published = sensors.interrupt()?.ends_with("published ").await?.replace("published ", "");
    let totals = worker.interrupt()?.ends_with(&format!("7 topics, {published} readings")).await?;
    ensure!(totals.ends_with("0 twice, 0 missed, 0 gaps"), "{totals}");
    gateway(&["watch"])?.output.find("7 retained").await.map(drop)
}

#[tokio::test]
async fn the_web_server_turns_posts_into_events() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut web = Example::start(dir.path(), "web", &["127.0.0.1:0"])?;
    let listening: serde_json::Value = serde_json::from_str(&web.output.find(r#""address":"127.0.0.1"#).await?)?;
    let address = listening["fields"]["address"].as_str().context("an address")?;
    let http = async |request: &str, body: &str| {
        let mut stream = TcpStream::connect(address).await?;
        stream
            .write_all(format!("{request} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await?;
        anyhow::Ok(Output(BufReader::new(stream).lines()))
    };
    let mut events = http("GET /events/news.%3E", "").await?;
    events.find("200 OK").await?;
    http("POST /publish/news.local", "rain").await?.find(r#""delivered":1"#).await?;
    events.find("event: news.local").await?;
    events.find("data: rain").await?;
    http("POST /publish/a..b", "").await?.find("400 Bad Request").await?;
    http("GET /events/a..b", "").await?.find("400 Bad Request").await?;
    http("POST /publish/a", &"x".repeat((1 << 20) + 1)).await?.find("413 Payload").await?;
    web.interrupt()?.ends_with("drained.cut").await.map(drop)
}

#[tokio::test]
async fn robots_meet_without_a_server_and_outlive_the_first() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mesh = std::net::UdpSocket::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let robot = |name| Example::start(dir.path(), "robot", &[name, "--mesh", &mesh]);

    let mut ada = Example::start(dir.path(), "robot", &["ada", "--mesh", &mesh, "--speed", "3"])?;
    let mut bob = robot("bob")?;
    ada.output.find("met bob, whose battery is at").await?;
    bob.output.find("met ada, whose battery is at").await?;
    bob.output.find("ada is at").await?;

    let mut ada = ada.interrupt()?;
    ensure!(soon("the exit", ada.child.wait()).await??.success());
    bob.output.find("ada has left").await?;

    let mut cho = robot("cho")?;
    cho.output.find("met bob, whose battery is at").await?;
    cho.output.find("bob is at").await?;

    // The speed has outlived the robot that set it.
    let mut dan = robot("dan")?;
    dan.output.find("driving at 3 m/s").await.map(drop)
}
