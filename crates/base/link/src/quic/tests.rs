use super::*;
use crate::Identity;

/// One write of this side, read by the other one.
async fn pass(writer: &mut QuicWriter, reader: &mut QuicReader) {
    writer.send(&mut [Bytes::from_static(b"ping")]).await.expect("is sent");
    let mut room = [0; 4];
    let mut room = ReadBuf::new(&mut room);
    poll_fn(|cx| reader.poll_read(cx, &mut room)).await.expect("is read");
    assert_eq!(room.filled(), b"ping");
}

/// Both sides of a link. The client has written once, so that the listener sees the stream.
async fn link() -> (Established, Established) {
    let config = LinkConfig::default();
    let credentials = || Arc::new(Credentials::new(&Identity::generate()).expect("a certificate"));
    let (server, configs) =
        listen(([127, 0, 0, 1], 0).into(), Families::Both, &credentials(), &config).expect("listens");
    let client = dialling_endpoint(([127, 0, 0, 1], 0).into(), &config).expect("an endpoint");
    let (address, credentials) = (server.local_addr().expect("is bound"), credentials());
    let accepting =
        async { accept(server.accept().await.expect("somebody"), &configs, config.handshake_timeout).await };
    let dialling = async {
        let mut link = connect(&client, (address, None), &credentials, None, &config).await?;
        link.2.send(&mut [Bytes::from_static(b"ping")]).await?;
        Ok::<_, LinkError>(link)
    };
    let (accepted, dialled) = tokio::join!(accepting, dialling);
    let (mut accepted, dialled) = (accepted.expect("is accepted"), dialled.expect("is dialled"));
    poll_fn(|cx| accepted.1.poll_read(cx, &mut ReadBuf::new(&mut [0; 4]))).await.expect("the first word");
    (accepted, dialled)
}

#[tokio::test]
async fn small_messages_on_one_host_are_not_each_acknowledged() {
    const MESSAGES: u64 = 300;
    let ((_, mut from_client, to_client), (_, from_server, mut to_server)) = link().await;
    let sent = |writer: &QuicWriter| writer.open.connection.stats().udp_tx.datagrams;
    let before = sent(&to_client);
    for _ in 0..MESSAGES {
        pass(&mut to_server, &mut from_client).await;
    }
    let answers = sent(&to_client) - before;
    assert!(answers < MESSAGES / 3, "{answers} datagrams came back for {MESSAGES} messages");
    drop((from_server, to_client));
}

#[tokio::test]
async fn on_one_host_a_single_probe_finds_the_largest_packets() {
    let ((_, mut from_client, to_client), (_, from_server, mut to_server)) = link().await;
    let stats = || to_server.open.connection.stats().path;
    let largest = LinkConfig::default().local_udp_payload;
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    while stats().current_mtu < largest {
        assert!(tokio::time::Instant::now() < deadline, "still {} bytes", stats().current_mtu);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(stats().sent_plpmtud_probes, 1);
    pass(&mut to_server, &mut from_client).await;
    drop((from_server, to_client));
}

#[tokio::test]
async fn the_last_chunk_and_the_fin_share_a_packet() {
    let (server, (_, _from_server, mut to_server)) = link().await;
    let sent = |writer: &QuicWriter| writer.open.connection.stats().frame_tx.stream;
    let before = sent(&to_server);
    to_server.send_last(&mut [Bytes::from_static(b"goodbye")]).await.expect("is sent");
    assert_eq!(sent(&to_server) - before, 1);
    drop(server);
}
