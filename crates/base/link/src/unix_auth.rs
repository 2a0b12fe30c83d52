//! Mutual authentication on a Unix socket.
//!
//! Both sides send a nonce and their public key, and sign both nonces and both keys, each in its own role:
//!
//! ```text
//! dialer   -> hello: magic "sinew/1\n" | nonce [32] | public key [32]
//! listener -> hello | signature [64] of transcript(listener)
//! dialer   -> signature [64] of transcript(dialer)
//!
//! transcript(role) = "sinew/1 unix" | role [1] | dialer's nonce | listener's nonce | dialer's key | listener's key
//! ```
//!
//! This proves possession of the key, but does not rule out a man in the middle. The permissions of the socket's
//! directory prevent that, and also protect the unencrypted traffic.
//!
//! Two nodes must not trust the other processes of their user either. With [`Binding::Processes`] they append both
//! process ids to the transcript, as the kernel reports them. A process that passes the handshake on between two
//! sockets is the peer of each node, so the nodes sign different transcripts and the handshake fails.
//! [`Binding::Local`] does the same across users, for a socket that no directory protects.

use std::io;

use sinew_wire::PeerId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::UCred;

use crate::error::HUNG_UP;
use crate::identity::verify;
use crate::unix::namespace;
use crate::{Identity, LinkError, Transport};

const MAGIC: &[u8; 8] = b"sinew/1\n";
const DOMAIN: &[u8; 12] = b"sinew/1 unix";
const SIGNATURE: usize = 64;

/// Linux reports this id for every user from outside the reader's user namespace, so it identifies nobody.
const UNMAPPED_USER: u32 = 65_534;

#[derive(Debug, Clone, Copy)]
enum Role {
    Dialer = 1,
    Listener = 2,
}

impl Role {
    /// The dialer's value, and then the listener's.
    const fn order<T: Copy>(self, ours: T, theirs: T) -> [T; 2] {
        match self {
            Self::Dialer => [ours, theirs],
            Self::Listener => [theirs, ours],
        }
    }
}

/// What the signatures cover besides the nonces and the keys. Both sides must choose the same.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Binding {
    None,
    /// The processes at the two ends of the socket, which must have the same user and the same namespaces.
    Processes,
    /// The processes at the two ends of a local socket, and their users. This is our end, as the kernel has recorded it.
    Local(Process),
}

impl Binding {
    pub(crate) const fn transport(self) -> Transport {
        if matches!(self, Self::Local(_)) { Transport::Local } else { Transport::Unix }
    }

    /// The end of the transcript, as the side with this role sees it.
    fn bytes(self, stream: &UnixStream, role: Role) -> Result<Vec<u8>, LinkError> {
        match self {
            Self::None => Ok(Vec::new()),
            Self::Processes => {
                let peer = stream.peer_cred()?;
                let [dialer, listener] = role.order(std::process::id(), visible_id(&peer)?);

                // Each side names the other's user, so the transcripts are equal only if the users are.
                let mut bytes = [dialer, listener, peer.uid()].map(u32::to_le_bytes).concat();
                bytes.extend(namespaces()?);
                Ok(bytes)
            }
            Self::Local(ours) => {
                // The users count too, because the id of a process that has ended is given to another one.
                let [dialer, listener] = role.order(ours, Process::at_other_end(stream)?);
                Ok([dialer.id, listener.id, dialer.user, listener.user].map(u32::to_le_bytes).concat())
            }
        }
    }
}

/// One end of a Unix socket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Process {
    id: u32,
    user: u32,
}

impl Process {
    pub(crate) fn this() -> Self {
        Self { id: std::process::id(), user: rustix::process::geteuid().as_raw() }
    }

    /// Fails if the peer's process or its user has no id in this process's namespaces.
    pub(crate) fn at_other_end(stream: &UnixStream) -> Result<Self, LinkError> {
        let peer = stream.peer_cred()?;
        if peer.uid() == UNMAPPED_USER {
            return Err(LinkError::Handshake("the peer's user is not visible".to_owned()));
        }
        Ok(Self { id: visible_id(&peer)?, user: peer.uid() })
    }

    pub(crate) const fn user(self) -> u32 {
        self.user
    }
}

fn visible_id(peer: &UCred) -> Result<u32, LinkError> {
    let id = peer.pid().and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid != 0);
    id.ok_or_else(|| LinkError::Handshake("the peer's process is not visible".to_owned()))
}

/// Identifies the network namespace and the PID namespace of this process. Processes can link as nodes through a Unix
/// socket only if they get the same value. Fails on Linux without `/proc`.
pub fn namespaces() -> io::Result<Vec<u8>> {
    Ok([namespace("net")?, namespace("pid")?].map(u64::to_le_bytes).concat())
}

/// The first message of each side.
#[derive(Debug)]
struct Hello {
    nonce: [u8; 32],
    peer: PeerId,
}

impl Hello {
    fn new(identity: &Identity) -> Self {
        Self { nonce: rand::random(), peer: identity.peer_id() }
    }

    fn encode(&self) -> Vec<u8> {
        [&MAGIC[..], &self.nonce, self.peer.public_key()].concat()
    }

    async fn read(stream: &mut UnixStream) -> Result<Self, LinkError> {
        let mut magic = [0; MAGIC.len()];
        stream.read_exact(&mut magic).await.map_err(hung_up)?;
        if magic != *MAGIC {
            return Err(LinkError::Handshake("the peer does not speak sinew/1".to_owned()));
        }
        let (mut nonce, mut key) = ([0; 32], [0; PeerId::LEN]);
        stream.read_exact(&mut nonce).await.map_err(hung_up)?;
        stream.read_exact(&mut key).await.map_err(hung_up)?;
        Ok(Self { nonce, peer: PeerId::from_public_key(key) })
    }
}

fn transcript(role: Role, dialer: &Hello, listener: &Hello, bound: &[u8]) -> Vec<u8> {
    let parts: [&[u8]; 7] = [
        DOMAIN,
        &[role as u8],
        &dialer.nonce,
        &listener.nonce,
        dialer.peer.public_key(),
        listener.peer.public_key(),
        bound,
    ];
    parts.concat()
}

/// Runs the listener's side and returns the authenticated peer.
pub(crate) async fn accept(
    stream: &mut UnixStream,
    identity: &Identity,
    binding: Binding,
) -> Result<PeerId, LinkError> {
    let bound = binding.bytes(stream, Role::Listener)?;
    let dialer = Hello::read(stream).await?;
    let listener = Hello::new(identity);

    // One write wakes the dialer once.
    let mut answer = listener.encode();
    answer.extend(identity.sign(&transcript(Role::Listener, &dialer, &listener, &bound)));
    stream.write_all(&answer).await?;

    check(stream, &dialer.peer, &transcript(Role::Dialer, &dialer, &listener, &bound)).await?;
    Ok(dialer.peer)
}

/// Runs the dialer's side and returns the authenticated peer. Sends no signature to an unexpected peer.
pub(crate) async fn connect(
    stream: &mut UnixStream,
    identity: &Identity,
    expected: Option<PeerId>,
    binding: Binding,
) -> Result<PeerId, LinkError> {
    let bound = binding.bytes(stream, Role::Dialer)?;
    let dialer = Hello::new(identity);
    stream.write_all(&dialer.encode()).await?;
    let listener = Hello::read(stream).await?;
    check(stream, &listener.peer, &transcript(Role::Listener, &dialer, &listener, &bound)).await?;
    if expected.is_some_and(|expected| expected != listener.peer) {
        return Err(LinkError::WrongPeer(listener.peer));
    }
    stream.write_all(&identity.sign(&transcript(Role::Dialer, &dialer, &listener, &bound))).await?;
    Ok(listener.peer)
}

async fn check(stream: &mut UnixStream, peer: &PeerId, transcript: &[u8]) -> Result<(), LinkError> {
    let mut signature = [0; SIGNATURE];
    stream.read_exact(&mut signature).await.map_err(hung_up)?;
    if verify(peer, transcript, &signature) {
        Ok(())
    } else {
        Err(LinkError::Certificate("its signature does not match its key".to_owned()))
    }
}

/// A peer rejects the handshake by closing the socket.
fn hung_up(error: io::Error) -> LinkError {
    match error.into() {
        LinkError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => LinkError::Rejected(HUNG_UP.to_owned()),
        LinkError::Reset => LinkError::Rejected(HUNG_UP.to_owned()),
        error => error,
    }
}
