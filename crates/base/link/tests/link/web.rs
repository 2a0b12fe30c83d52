//! What proxies and ingresses rely on. `tests/clients/test_one_port.py` has real ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use sinew_link::{Address, AddressError, Dialer, Identity, LinkConfig, WebSocketStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

#[test]
fn a_websocket_address_has_a_path_and_is_never_loopback() {
    let address: Address = "wss://localhost".parse().unwrap();
    assert_eq!(address.web().map(|web| (web.host, web.port, web.path)), Some(("localhost", 443, "/")));
    assert!(!address.is_loopback());

    assert!("tls://localhost/".parse::<Address>().unwrap().web().is_none());
    assert!(matches!("wss://host/a\r\nb".parse::<Address>(), Err(AddressError::BadWebPath(_))));
}

#[tokio::test]
async fn tls_names_its_host() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("tls://localhost:{}", listener.local_addr().unwrap().port()).parse().unwrap();
    let dialer = Dialer::new(Identity::generate(), LinkConfig::default());

    let ingress = async {
        let (stream, _) = listener.accept().await.unwrap();
        let hello = tokio_rustls::LazyConfigAcceptor::new(Default::default(), stream).await.unwrap();
        assert_eq!(hello.client_hello().server_name(), Some("localhost"));
    };
    let (_hung_up, ()) = tokio::join!(dialer.dial(&address), ingress);
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_blocked_writer_is_woken_although_the_reader_has_answered_a_ping() {
    let (mut client, server) = tokio::io::duplex(64);
    let mut socket = WebSocketStream::server(Box::new(server), false);
    let woken = Arc::<Woken>::default();
    let writer = Waker::from(Arc::clone(&woken));

    socket.write_all(&[0; 100]).await.unwrap();
    assert!(Box::pin(socket.flush()).as_mut().poll(&mut Context::from_waker(&writer)).is_pending());

    let ping_and_a_byte = b"\x89\x80\0\0\0\0\x82\x81\0\0\0\0a";
    client.write_all(ping_and_a_byte).await.unwrap();
    assert_eq!(socket.read_u8().await.unwrap(), b'a');

    client.read_u8().await.unwrap();
    assert!(woken.0.load(Ordering::Relaxed));
}
