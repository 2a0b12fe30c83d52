//! The `sinew-ledger` command. The manual is `crates/ledger/GUIDE.md`.

mod appends;
mod demo;
mod directory;
mod documents;
mod links;
mod mirror;
mod records;
mod run;
mod status;
mod verify;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use sinew_client::Identity;
use sinew_ledger::{Member, Roster};

use crate::directory::Directory;
use crate::links::topic_of;
use crate::mirror::{entries_of, stream_of};
use crate::status::Status;

/// A log shared by operators who distrust each other
#[derive(Parser)]
#[command(
    name = "sinew-ledger",
    version,
    after_help = "Exit codes: 0 ok, 1 failure, 2 usage\n\nTry: sinew-ledger demo --lie two-votes"
)]
enum Command {
    /// Run four operators on this host, of which one may lie
    Demo(demo::Options),
    /// Create this operator's directory, and print the permissions that its realm needs
    New {
        #[command(flatten)]
        place: Place,
        /// The same at all operators: a line `NAME KEY SERVER [REALM]` for each
        #[arg(long, value_name = "FILE")]
        operators: PathBuf,
        /// This operator's key. Without it, the permissions of all realms are printed
        #[arg(long, value_name = "FILE", env = "SINEW_IDENTITY")]
        identity: Option<PathBuf>,
    },
    /// Take part in a ledger, until SIGINT or SIGTERM
    Run {
        #[command(flatten)]
        place: Place,
        /// This operator's key
        #[arg(long, value_name = "FILE", env = "SINEW_IDENTITY")]
        identity: PathBuf,
        #[command(flatten)]
        options: run::Options,
    },
    /// Show who is behind, and who has signed twice. Exits with 1 if nothing can be decided
    Status {
        #[command(flatten)]
        place: Place,
        /// Print JSON, whose proofs `verify` can check
        #[arg(long)]
        json: bool,
    },
    /// Print all entries with their signatures, as JSON lines
    Export(Place),
    /// Check receipts, exports and the proofs in a status, offline. Several files must also agree with each other
    Verify {
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// The operators' file, from a source that you trust
        #[arg(long, value_name = "FILE")]
        operators: PathBuf,
        /// Also check that the receipt is for the content of this file
        #[arg(long, value_name = "FILE")]
        entry: Option<PathBuf>,
    },
}

#[derive(clap::Args)]
struct Place {
    /// The ledger's name
    name: String,
    /// This operator's directory [default: NAME.ledger]
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl Place {
    fn path(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(|| format!("{}.ledger", self.name).into())
    }

    fn open(&self) -> Result<Directory> {
        Directory::open(self.path(), &self.name)
    }
}

/// The commands that admit the operators to the realm of `host`.
fn grants(roster: &Roster, host: &Member) -> String {
    let ledger = roster.name();
    // A name in an access list has at most 32 bytes.
    let line = |member: &Member| {
        let rights = if member.key == host.key {
            let (entries, stream) = (entries_of(ledger), stream_of(ledger));
            format!(
                "--subscribe 'ledger.{ledger}.>' --publish {entries} --manage {stream} --serve ledger.{ledger}.append"
            )
        } else {
            format!("--publish {}", topic_of(ledger, &member.name))
        };
        format!("sinew grant {:.32} --peer {} {rights}\n", format!("ledger-{}", member.name), member.key)
    };
    format!(
        "# {} runs in the realm {}:\n{}",
        host.name,
        host.realm,
        roster.members().iter().map(line).collect::<String>()
    )
}

fn new(place: &Place, operators: &Path, identity: Option<PathBuf>, out: &mut impl Write) -> Result<()> {
    let (roster, key) = (directory::read_roster(&place.name, operators)?, identity.map(|path| Identity::load(&path)));
    let key = key.transpose()?.map(|identity| identity.peer_id());
    let hosts: Vec<_> = roster.members().iter().filter(|member| key.is_none_or(|key| key == member.key)).collect();
    hosts.first().with_context(|| format!("no line of {} has the key of --identity", operators.display()))?;
    let directory = Directory::create(place.path(), &place.name, operators)?;
    writeln!(out, "# Created {}. All operators must see this id: {}", directory.path.display(), roster.id())?;
    Ok(hosts.iter().try_for_each(|host| write!(out, "\n{}", grants(&roster, host)))?)
}

fn block_on(work: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?.block_on(work)
}

fn execute(command: Command) -> Result<ExitCode> {
    let mut out = io::stdout();
    match command {
        Command::Demo(options) => block_on(demo::demo(options))?,
        Command::New { place, operators, identity } => new(&place, &operators, identity, &mut out)?,
        Command::Run { place, identity, options } => {
            block_on(run::run(place.open()?, Identity::load(&identity)?, options))?
        }
        Command::Status { place, json } => {
            let status = Status::read(&place.open()?)?;
            if json {
                writeln!(out, "{}", serde_json::to_string(&status)?)?
            } else {
                write!(out, "{status}")?
            }
            return Ok(ExitCode::from(u8::from(status.stopped.is_some())));
        }
        Command::Export(place) => documents::export(&place.open()?, &mut BufWriter::new(out))?,
        Command::Verify { files, operators, entry } => {
            writeln!(out, "{}", verify::verify(&files, &operators, entry.as_deref())?.join("\n"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn main() -> ExitCode {
    execute(Command::parse()).unwrap_or_else(|error| {
        if error.downcast_ref::<io::Error>().is_none_or(|error| error.kind() != io::ErrorKind::BrokenPipe) {
            run::log(&format!("sinew-ledger: {error:#}"));
        }
        ExitCode::FAILURE
    })
}
