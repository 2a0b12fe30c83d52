//! Where a process runs: on this host, or in a network namespace of its own.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::Command;

/// How long a connection to an admin server may take. A server that is there answers at once.
const CONNECT: Duration = Duration::from_secs(5);

/// The number of blocks of loopback addresses.
const BLOCKS: u32 = 254 * 16;

/// A process binds this port at the first address of its block. No node uses it, and the system never chooses it.
const CLAIM_PORT: u16 = 4399;

/// A loopback address that no other test has: all of 127.0.0.0/8 is this host, so that every node can have the ports it
/// has in real life, and keep them when it starts again. Another test could meanwhile get a port that the system chose.
pub(crate) fn own_address() -> Ipv4Addr {
    static USED: AtomicU32 = AtomicU32::new(0);
    static BLOCK: LazyLock<(u32, UdpSocket)> = LazyLock::new(claim_block);

    let number = USED.fetch_add(1, Ordering::Relaxed);
    assert!(number < 16 * 250, "one test program uses too many addresses");

    address_in(BLOCK.0, number)
}

/// A block has 16 rows of 250 addresses. None is in 127.0.0.0/16, which everything else uses.
fn address_in(block: u32, number: u32) -> Ipv4Addr {
    let octets = [127, 1 + block / 16, block % 16 * 16 + number / 250, 1 + number % 250];
    Ipv4Addr::from(octets.map(|octet| octet as u8))
}

/// Finds a block of addresses that no other process has. The block is taken for as long as the socket is open.
fn claim_block() -> (u32, UdpSocket) {
    // Under nextest each test is a process, so the process id alone would sometimes give two tests the same block.
    let mut blocks = (0..BLOCKS).map(|offset| (std::process::id() + offset) % BLOCKS);
    let claimed = blocks.find_map(|block| Some((block, UdpSocket::bind((address_in(block, 0), CLAIM_PORT)).ok()?)));

    // macOS has only 127.0.0.1. A node would fail with an error that does not say why.
    claimed.expect("this test needs all of 127.0.0.0/8 as addresses of this host, as on Linux")
}

/// The directory for the state and the sockets of this test's processes.
pub fn own_directory() -> PathBuf {
    thread_local! {
        // Each test has a thread of its own, whose end removes the directory.
        static DIRECTORY: TempDir = tempfile::tempdir().expect("the temporary directory is writable");
    }

    DIRECTORY.with(|directory| directory.path().to_owned())
}

/// Keeps a process away from the saved contexts, the state and the local nodes of the developer and of other tests.
pub fn isolate(command: &mut Command) -> &mut Command {
    let directory = own_directory();
    command.env("SINEW_CONTEXT", "none").env("XDG_STATE_HOME", &directory).env("XDG_RUNTIME_DIR", &directory)
}

/// Where a process of a test runs.
#[derive(Debug, Clone, Default)]
pub enum Place {
    /// Beside the test.
    #[default]
    Host,
    /// In the network namespace of this name. Takes root.
    Namespace(Arc<str>),
}

impl Place {
    /// A command that runs `program` there. Its process is that of the program, so that signals reach it, and it is
    /// killed when the handle is dropped.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = match self {
            Self::Host => Command::new(program),
            Self::Namespace(name) => {
                // It replaces itself with the program.
                let mut command = Command::new("ip");
                command.args(["netns", "exec", name]).arg(program);
                command
            }
        };
        isolate(&mut command);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).env_remove("RUST_LOG").kill_on_drop(true);
        command
    }

    /// Connects to an address as it is seen from there.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let Self::Namespace(name) = self else {
            return TcpStream::connect(address).await;
        };
        // A socket belongs to the namespace of the thread that makes it, for ever: a thread goes there and does only that.
        let file = std::fs::File::open(format!("/run/netns/{name}"))?;
        let connecting = tokio::task::spawn_blocking(move || {
            let there = std::thread::spawn(move || {
                enter_namespace(&file)?;
                std::net::TcpStream::connect_timeout(&address, CONNECT)
            });
            there.join().map_err(|_| io::Error::other("the thread in the namespace panicked"))?
        });
        let stream = connecting.await.map_err(io::Error::other)??;
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream)
    }
}

/// Moves the calling thread into a network namespace.
#[cfg(target_os = "linux")]
fn enter_namespace(namespace: &std::fs::File) -> io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

#[cfg(not(target_os = "linux"))]
fn enter_namespace(_: &std::fs::File) -> io::Result<()> {
    Err(io::Error::other("only Linux has network namespaces"))
}
