//! The frames of a WebSocket client. What the node reads does not depend on the pieces in which they arrive.
#![no_main]

use sinew_link::WebSocketStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, join, sink};

/// The payload, and whether all frames were valid.
async fn read(input: &[u8], piece: usize) -> (Vec<u8>, bool) {
    let (mut client, server) = duplex(piece);
    let send = async move { client.write_all(input).await };
    let receive = async move {
        let mut socket = WebSocketStream::server(Box::new(join(server, sink())), true);
        let mut payload = Vec::new();
        let is_valid = socket.read_to_end(&mut payload).await.is_ok();
        (payload, is_valid)
    };
    tokio::join!(send, receive).1
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let whole = runtime.block_on(read(input, input.len() + 1));
    assert_eq!(runtime.block_on(read(input, 3)), whole);
});
