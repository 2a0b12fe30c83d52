//! Authenticated, framed links over QUIC, TLS and Unix sockets, and within a process.
//!
//! A [`Link`] is an ordered byte stream in each direction between two peers that have authenticated each other's
//! [`Identity`]. It carries the frames of [`sinew_wire`]. The [`Address`] selects the transport:
//!
//! | address | transport | encrypted | authentication |
//! |---|---|---|---|
//! | `quic://host:port` | QUIC over UDP, one bidirectional stream | yes | libp2p certificate, both sides |
//! | `tls://host:port` | TLS 1.3 over TCP | yes | libp2p certificate, both sides |
//! | `wss://host/path` | the same inside a WebSocket, to an HTTP listener | yes | libp2p certificate, both sides |
//! | `unix:///path` | Unix stream socket | no: it does not leave the host | signed challenge, both sides |
//! | none: `LocalSocket` | Unix stream socket in place of a port on loopback | no: it does not leave the host | signed challenge, bound to both processes |
//! | `memory://name` | memory of this process | no: it does not leave the process | none: both ends are one program |
//! | none: [`WebAcceptor::unproven`] | a plain WebSocket, to an HTTP listener | if the listener has TLS | none: for clients only |
//! | none: [`Link::over`] | any stream, such as one of the overlay | depends on the stream | by the caller |
//!
//! A [`Listener`] yields [`Incoming`] attempts, and a [`Dialer`] opens links. A link splits into two halves, one per
//! task. [`LinkReader`] returns frames borrowed from a reusable buffer. [`LinkWriter`] passes batches of chunks to the
//! transport in as few calls as possible.
//!
//! The dialer must write first. A QUIC listener sees the stream only once it carries data, and [`Incoming::establish`]
//! waits for that.
//!
//! [`MeshQuic`] opens the QUIC connections of the overlay, which carry many streams and no frames. It may use the port
//! of a listener, as a [`SharedPort`], and a link may take the [`MeshPath`] of such a connection.
//!
//! The API exposes no quinn, rustls or libp2p types, except the key pair that the overlay shares.
//! `docs/internals/decisions/0003-quic-transport.md` explains the defaults, with measurements.

#![warn(missing_docs)]

mod address;
mod black_hole;
mod budget;
mod carrier;
mod certificate;
mod config;
mod connection_id;
mod dialer;
mod error;
mod frame_buffer;
mod identity;
mod inline;
mod knock;
mod link;
mod listen_address;
mod listener;
#[cfg(unix)]
mod local_socket;
mod memory;
mod mesh;
#[cfg(all(test, unix))]
mod narrow;
mod no_sigpipe;
mod over;
mod pipe;
mod probe;
mod profile;
#[cfg(feature = "proxy")]
mod proxy;
mod quic;
#[cfg(unix)]
mod quic_socket;
mod race;
mod read_ahead;
mod reader;
mod resolver;
mod server_tls;
mod shared_port;
mod signs;
mod socket;
mod tcp;
mod tls;
mod turn;
#[cfg(unix)]
mod unix;
#[cfg(unix)]
mod unix_auth;
#[cfg(unix)]
mod unix_stream;
mod verifier;
mod web;
#[cfg(unix)]
mod writability;
mod writer;

pub use address::{Address, AddressError, DEFAULT_PORT, Transport, WebAddress};
pub use black_hole::{BlackHole, Losses};
pub use budget::{HandshakeBudget, HandshakeTurn};
pub use carrier::{ByteStream, byte_stream};
#[cfg(feature = "fuzzing")]
pub use certificate::fuzz_certificate;
pub use config::LinkConfig;
pub use dialer::{Candidate, DialProgress, Dialer, MeshPath, look_up};
pub use error::{AcceptError, BindError, DialError, LinkError};
pub use identity::{Identity, IdentityError};
pub use knock::{QUIC_KNOCK_BYTES, TCP_KNOCK_BYTES, knock_quic, knock_tcp};
pub use link::Link;
pub use listen_address::{HTTP_PORT, ListenAddress, ListenAddressError, Protocol, split_host};
pub use listener::{Incoming, Listener, WebAcceptor};
#[cfg(unix)]
pub use local_socket::LocalSocket;
pub use mesh::{MESH_STREAMS, MeshConnection, MeshEndpoint, MeshQuic, MeshStream};
pub use probe::Probe;
pub use profile::RealmProfile;
#[cfg(feature = "proxy")]
pub use proxy::{Proxies, read_proxy_header};
pub use race::{ATTEMPT_DELAY, head_start, race};
pub use reader::{Fill, LinkReader};
pub use resolver::{ResolverStats, resolve};
pub use server_tls::{ServerTls, listen_tcp};
pub use shared_port::SharedPort;
pub use signs::Signs;
pub use socket::{granted_udp_buffer, is_port_closed};
#[cfg(unix)]
pub use unix::SocketFile;
#[cfg(unix)]
pub use unix_auth::namespaces;
pub use web::dial::{Plane, REFUSAL_HEADER, connect_to_web, open_websocket};
pub use web::http::HttpConnection;
pub use web::stream::{WebSocketStream, websocket_accept};
pub use web::trust::ClientTls;
pub use web::unproven::CLIENT_SUBPROTOCOL;
pub use writer::LinkWriter;
