//! What proxies and ingresses rely on. `tests/clients/test_one_port.py` has real ones.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use hyper::Request;
use sinew_link::{Address, AddressError, Dialer, HttpConnection, Identity, LinkConfig, WebSocketStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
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
    let (mut client, server) = duplex(64);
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

fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let masked = payload.iter().zip([1, 2, 3, 4].iter().cycle()).map(|(byte, mask)| byte ^ mask);
    [first, 0x80 | payload.len() as u8, 1, 2, 3, 4].into_iter().chain(masked).collect()
}

/// What the node reads if `input` arrives in pieces, and what it answers.
async fn exchange(input: &[u8], piece: usize) -> (io::Result<Vec<u8>>, Vec<u8>) {
    let (client, server) = duplex(piece);
    let ((mut answers, mut requests), mut answered) = (tokio::io::split(client), Vec::new());
    let serve = async move {
        let (mut socket, mut read) = (WebSocketStream::server(Box::new(server), false), Vec::new());
        socket.read_to_end(&mut read).await?;
        socket.shutdown().await.map(|()| read)
    };
    let (read, ..) = tokio::join!(serve, requests.write_all(input), answers.read_to_end(&mut answered));
    (read, answered)
}

#[tokio::test]
async fn payloads_form_one_stream_however_the_frames_are_split() {
    let frames = [(0x02, "seven b"), (0x89, "hi"), (0x00, ""), (0x80, "ytes and more"), (0x88, "")];
    let input = frames.map(|(first, payload)| frame(first, payload.as_bytes())).concat();
    for piece in 1..=input.len() {
        let (read, answered) = exchange(&input, piece).await;
        assert_eq!(read.expect("the frames are valid"), b"seven bytes and more");
        assert_eq!(answered, b"\x8a\x02hi\x88\x02\x03\xe8");
    }
}

#[tokio::test]
async fn an_invalid_frame_ends_the_connection() {
    let long_ping = b"\x89\xfe\x01\0\0\0\0\0".to_vec();
    for input in [b"\x82\x01a".to_vec(), frame(0x81, b"text"), frame(0xc2, b"a"), frame(0x83, b""), long_ping] {
        assert!(exchange(&input, 64).await.0.is_err(), "{input:02x?}");
    }
}

#[tokio::test]
async fn all_forms_of_lengths_are_read_and_written_frames_have_at_most_16_kib() {
    let forms: [(usize, &[u8]); 4] = [
        (125, b"\x82\x7d"),
        (126, b"\x82\x7e\0\x7e"),
        (65_535, b"\x82\x7e\xff\xff"),
        (65_536, b"\x82\x7f\0\0\0\0\0\x01\0\0"),
    ];
    for (len, header) in forms {
        let payload = vec![7; len];
        let (mut client, server) = duplex(1 << 17);
        let mut socket = WebSocketStream::server(Box::new(server), false);
        socket.write_all(&payload).await.unwrap();
        socket.flush().await.unwrap();

        for part in payload.chunks(16 << 10) {
            let [high, low] = u16::try_from(part.len()).unwrap().to_be_bytes();
            let mut expected = if part.len() < 126 { vec![0x82, low] } else { vec![0x82, 0x7e, high, low] };
            expected.extend_from_slice(part);

            let mut written = vec![0; expected.len()];
            client.read_exact(&mut written).await.unwrap();
            assert_eq!(written, expected);
        }

        let mut masked = [header, &[0; 4], &payload, &frame(0x88, b"")].concat();
        masked[1] |= 0x80;
        assert_eq!(exchange(&masked, 3).await.0.unwrap(), payload);
    }
}

#[tokio::test]
async fn slices_share_one_frame_however_little_the_stream_takes_at_once() {
    let slices = [&b"ab"[..], b"", b"cde", b"f"].map(io::IoSlice::new);
    for room in 1..=9 {
        let (mut client, server) = duplex(room);
        let send = async move {
            let mut socket = WebSocketStream::server(Box::new(server), false);
            assert_eq!(socket.write_vectored(&slices).await.unwrap(), 6);
            socket.write_all(b"g").await.unwrap();
            socket.flush().await.unwrap();
        };

        let mut written = Vec::new();
        tokio::join!(send, client.read_to_end(&mut written)).1.unwrap();
        assert_eq!(written, b"\x82\x06abcdef\x82\x01g");
    }
}

#[tokio::test]
async fn a_long_write_arrives_whole_however_much_the_stream_takes_at_once() {
    let payload: Vec<u8> = (0..600_000).map(|at| (at % 251) as u8).collect();
    for room in [1_000, 16_388, 100_000, 1 << 20] {
        let (mut client, server) = duplex(room);
        let send = async {
            let mut socket = WebSocketStream::server(Box::new(server), false);
            let first = socket.write(&payload).await.unwrap();
            assert!(first <= room + (64 << 10), "{first} bytes are taken");
            socket.write_all(&payload[first..]).await.unwrap();
            socket.flush().await.unwrap();
        };

        let mut written = Vec::new();
        tokio::join!(send, client.read_to_end(&mut written)).1.unwrap();
        assert!(written.chunks(4 + (16 << 10)).flat_map(|frame| &frame[4..]).eq(&payload));
    }
}

#[tokio::test]
async fn a_payload_is_passed_on_before_its_frame_is_complete() {
    let start_of_8_mib = b"\x82\xff\0\0\0\0\0\x80\0\0\0\0\0\0a";
    let (mut client, server) = duplex(64);
    client.write_all(start_of_8_mib).await.unwrap();
    drop(client);

    assert_eq!(WebSocketStream::server(Box::new(server), false).read_u8().await.unwrap(), b'a');
}

async fn answer(server: &mut DuplexStream, response: &str) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(server.read_u8().await.unwrap());
    }
    server.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn an_http_connection_is_reusable_until_the_server_ends_it() {
    let (client, mut server) = duplex(1024);
    let mut connection = HttpConnection::over(Box::new(client)).await.unwrap();

    for wish in ["keep-alive", "keep-alive", "close"] {
        let response = format!("HTTP/1.1 204 No Content\r\nConnection: {wish}\r\n\r\n");
        let (response, ()) = tokio::join!(connection.send(Request::default()), answer(&mut server, &response));
        assert_eq!(response.unwrap().status(), 204);
        assert_eq!(connection.is_reusable().await, wish != "close");
    }
}

#[tokio::test]
async fn a_failed_http_request_names_its_cause() {
    for (response, cause) in [("", "hung up"), ("HTTP/1.1 200", "hung up"), ("SSH-2.0\r\n", "does not speak HTTP")] {
        let (client, mut server) = duplex(1024);
        let mut connection = HttpConnection::over(Box::new(client)).await.unwrap();

        let serve = async move { answer(&mut server, response).await };
        let (sent, ()) = tokio::join!(connection.send(Request::default()), serve);
        let error = sent.unwrap_err().to_string();
        assert!(error.contains(cause), "{response:?}: {error}");
    }
}
