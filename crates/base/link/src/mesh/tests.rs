use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::{Address, Candidate, DialProgress, Dialer, Link, LinkError, Transport};

const LOOPBACK: &str = "127.0.0.1:0";

fn sockets(identity: &Identity) -> (MeshQuic, Listener) {
    MeshQuic::new(identity, &LinkConfig::default()).unwrap()
}

/// A listener for clients, and where it is.
async fn listener(scheme: &str, identity: &Identity) -> (Listener, SocketAddr) {
    let address = format!("{scheme}://{LOOPBACK}").parse().unwrap();
    let listener = Listener::bind(&address, identity, &LinkConfig::default()).await.unwrap();
    let (Address::Quic { port, .. } | Address::Tls { port, .. }) = listener.address() else { unreachable!() };
    (listener, ([127, 0, 0, 1], port).into())
}

/// Serves a listener as the gateway does, and returns the outcomes of its handshakes.
fn serve(mut listener: Listener) -> mpsc::Receiver<Result<Link, LinkError>> {
    let (outcomes, receiver) = mpsc::channel(8);
    tokio::spawn(async move {
        while let Ok(mut incoming) = listener.accept().await {
            if incoming.spoken().await.unwrap() {
                _ = outcomes.send(incoming.establish().await).await;
            }
        }
    });
    receiver
}

/// The listener sees a link only once it carries data.
async fn say_something(link: Link) -> impl Sized {
    let (reader, mut writer) = link.split();
    writer.send(&mut vec!["x".into()]).await.unwrap();
    (reader, writer)
}

async fn connect(from: MeshEndpoint, to: &MeshEndpoint) -> (MeshConnection, MeshConnection) {
    let (dialled, accepted) = tokio::join!(from.connect(to.address()), async { to.accept().await.unwrap().1.await });
    (dialled.unwrap(), accepted.unwrap())
}

#[tokio::test]
async fn a_shared_udp_port_serves_clients_and_the_overlay_with_and_without_the_mark() {
    let [node, other] = [Identity::generate(), Identity::generate()];
    let (mut listener, at) = listener("quic", &node).await;
    assert!(listener.share(&[(Transport::Tls, at)]).is_none());
    let port = listener.share(&[(Transport::Quic, at)]).unwrap();
    let (address, mut clients) = (listener.address(), serve(listener));
    let shared = sockets(&node).0.listen(at, Some(&port)).unwrap();

    let mut theirs = sockets(&other).0;
    assert_eq!(connect(theirs.towards(at).unwrap(), &shared).await.1.peer(), other.peer_id());
    assert!(clients.is_empty(), "a marked connection passes the clients' handshakes by");

    theirs.client.initial_dst_cid_provider(Arc::new(|| quinn::ConnectionId::new(&[7; 20])));
    let (unmarked, _accepted) = connect(theirs.on_new_port(at).unwrap(), &shared).await;
    assert!(matches!(clients.recv().await, Some(Err(LinkError::ForOverlay))));
    let _more_than_a_client_has = [unmarked.clone().open().await.unwrap(), unmarked.open().await.unwrap()];

    let _client = say_something(Dialer::new(other.clone(), LinkConfig::default()).dial(&address).await.unwrap()).await;
    assert_eq!(clients.recv().await.unwrap().unwrap().peer(), other.peer_id());
}

#[tokio::test]
async fn a_port_that_is_not_shared_refuses_the_overlay() {
    let (listener, at) = listener("quic", &Identity::generate()).await;
    let _clients = serve(listener);
    assert!(sockets(&Identity::generate()).0.towards(at).unwrap().connect(at).await.is_err());
}

#[tokio::test]
async fn a_shared_port_without_its_listener_serves_only_the_overlay() {
    let [node, other] = [Identity::generate(), Identity::generate()];
    let (mut listener, at) = listener("quic", &node).await;
    let shared = sockets(&node).0.listen(at, listener.share(&[(Transport::Quic, at)]).as_ref()).unwrap();
    let address = listener.address();
    drop(listener);

    let client = Dialer::new(other.clone(), LinkConfig::default());
    tokio::select! {
        dialled = client.dial(&address) => assert!(dialled.is_err()),
        _ = shared.accept() => panic!("the client has reached the overlay"),
    }
    connect(sockets(&other).0.towards(at).unwrap(), &shared).await;
}

#[tokio::test]
async fn a_shared_tcp_port_tells_its_peers_apart_by_their_first_byte() {
    let (mut listener, at) = listener("tls", &Identity::generate()).await;
    let port = listener.share(&[(Transport::Tls, at)]).unwrap();
    let (address, mut clients) = (listener.address(), serve(listener));

    let mut dialled = TcpStream::connect(at).await.unwrap();
    dialled.write_all(b"\x13/multistream/1.0.0\n").await.unwrap();
    let (mut accepted, from) = port.next_tcp().await.unwrap();
    assert_eq!((accepted.read_u8().await.unwrap(), from), (0x13, dialled.local_addr().unwrap()));

    let _client = Dialer::new(Identity::generate(), LinkConfig::default()).dial(&address).await.unwrap();
    assert_eq!(clients.recv().await.unwrap().unwrap().transport(), Transport::Tls);
}

#[tokio::test]
async fn a_link_takes_the_two_sockets_of_a_connection_of_the_overlay() {
    let [one, other] = [Identity::generate(), Identity::generate()];
    let ((ours, _), (theirs, links)) = (sockets(&one), sockets(&other));
    let [from, to] = [&ours, &theirs].map(|side| side.listen(LOOPBACK.parse().unwrap(), None).unwrap());
    let path = [Candidate::Mesh(ours.path(to.address(), None).unwrap())];
    let mut links = serve(links);
    tokio::spawn(async move { to.accept().await.is_some() });

    let dialer = Dialer::new(one, LinkConfig::default());
    let link = dialer.dial_first(&path, other.peer_id(), Duration::ZERO, &DialProgress::default()).await.unwrap();
    let _open = say_something(link).await;
    assert_eq!(links.recv().await.unwrap().unwrap().remote(), from.address().to_string());
}

#[tokio::test]
async fn a_dial_leaves_from_the_listening_port_if_that_can_reach_the_peer() {
    let identity = Identity::generate();
    let (mesh, _) = sockets(&identity);
    let listening = mesh.listen(LOOPBACK.parse().unwrap(), None).unwrap().address();
    let from = |to: &str| mesh.towards(to.parse().unwrap()).unwrap().address();

    assert_eq!(from("127.0.0.2:1"), listening);
    assert_ne!(mesh.on_new_port(listening).unwrap().address(), listening);
    let outward = from("192.0.2.1:1");
    assert!(outward.ip().is_unspecified() && outward == from("192.0.2.2:1"));

    for (ip, is_preferred) in [("127.0.0.2", false), ("0.0.0.0", true)] {
        let address = format!("quic://{ip}:0").parse().unwrap();
        let mut listener = Listener::bind(&address, &identity, &LinkConfig::default()).await.unwrap();
        let at = listener.address().to_string().replace("quic://", "").parse().unwrap();
        mesh.listen(at, listener.share(&[(Transport::Quic, at)]).as_ref()).unwrap();
        assert_eq!(from("127.0.0.2:1") == at, is_preferred, "{ip}");
    }
}

#[tokio::test]
async fn a_connection_carries_a_stream_for_each_of_a_thousand_detours() {
    let [ours, theirs] = [(); 2].map(|()| sockets(&Identity::generate()).0);
    let to = theirs.listen(LOOPBACK.parse().unwrap(), None).unwrap();
    let (dialled, accepted) = connect(ours.towards(to.address()).unwrap(), &to).await;

    let mut open = Vec::new();
    for _ in 0..1_100 {
        let mut stream = dialled.clone().open().await.unwrap();
        stream.write_u8(0).await.unwrap();
        open.push((stream, accepted.clone().accept().await.unwrap()));
    }
}
