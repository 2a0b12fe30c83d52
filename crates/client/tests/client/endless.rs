//! Streams without a deadline, and tunnels, through a real node in the same process.

use std::io::ErrorKind;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use sinew_client::{AppError, CallError, Client, Executed, Limit, Refusal, Request, Tunnel};
use sinew_node::Node;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::calls::{config, connect, node};
use crate::soon::soon;

async fn echo(mut request: Request) -> Result<(), AppError> {
    let (mut from, mut to) = tokio::io::split(request.tunnel()?);
    tokio::io::copy(&mut from, &mut to).await?;
    Ok(())
}

async fn open(client: &Client) -> Result<Tunnel, CallError> {
    soon("a tunnel", client.calling("a").tunnel()).await
}

#[tokio::test]
async fn a_caller_that_has_closed_a_tunnel_may_drop_it() {
    const LEN: usize = 3 << 20;
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let (counted, mut counts) = mpsc::channel::<usize>(1);

    let handler = |counted: mpsc::Sender<usize>, mut request: Request| async move {
        let mut tunnel = request.tunnel()?;
        tunnel.shutdown().await?;
        let len = tunnel.read_to_end(&mut Vec::new()).await?;
        counted.send(len).await.map_err(AppError::text)
    };
    let _serving = client.serve("a").endless().stream_handler_with(counted, handler).await.expect("is served");

    let mut tunnel = open(&client).await.expect("opens");
    assert_eq!(soon("the end", tunnel.read_to_end(&mut Vec::new())).await.expect("is clean"), 0);
    soon("room", tunnel.write_all(&vec![7; LEN])).await.expect("writes");
    soon("the handler", tunnel.shutdown()).await.expect("is clean");
    assert_eq!(counts.try_recv(), Ok(LEN));
}

#[tokio::test]
async fn a_broken_tunnel_never_reads_as_ended() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let serving = client.serve("a").endless().stream_handler(echo).await.expect("is served");
    let mut tunnel = open(&client).await.expect("opens");

    drop(serving);
    assert_eq!(soon("the reset", tunnel.broken()).await.kind(), ErrorKind::ConnectionReset);
    for _ in 0..2 {
        assert_eq!(tunnel.read_u8().await.expect_err("is reset").kind(), ErrorKind::ConnectionReset);
        assert_eq!(tunnel.write_u8(1).await.expect_err("is reset").kind(), ErrorKind::ConnectionReset);
    }
}

#[tokio::test]
async fn endless_streams_are_bounded_and_leave_room_for_calls() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let mut config = config(&dir);
    config.limits.max_calls_per_client = 1;
    config.limits.max_calls = 34;
    let node = Node::start_with(config).await.expect("starts");
    let client = connect(&node, 0).await;
    let other = connect(&node, 0).await;
    let _tunnels = other.serve("a").endless().stream_handler(echo).await.expect("is served");
    let _calls = other.serve("b").handler(|_| async { Ok("b") }).await.expect("is served");

    let mut tunnels = Vec::new();
    for _ in 0..16 {
        tunnels.push(open(&client).await.expect("opens"));
    }
    let over = open(&client).await.expect_err("is refused");
    assert_eq!(over, CallError::Refused(Refusal::Limit { limit: Limit::CallsPerClient, allowed: 16 }));

    tunnels.push(open(&other).await.expect("opens"));
    let over = open(&other).await.expect_err("is refused");
    assert_eq!(over, CallError::Refused(Refusal::Limit { limit: Limit::Calls, allowed: 17 }));
    assert_eq!(client.call("b", "").await.expect("has a result").body, "b");

    tunnels.clear();
    drop(open(&client).await.expect("opens"));
}

#[tokio::test]
async fn streams_with_a_deadline_leave_room_for_calls_and_wait_for_their_own() {
    let dir = tempfile::tempdir().expect("makes a directory");
    let mut config = config(&dir);
    config.limits.max_calls_per_client = 1;
    let node = Node::start_with(config).await.expect("starts");
    let client = connect(&node, 0).await;

    let chat = |mut request: Request| async move {
        request.sender.send("token").await?;
        std::future::pending::<Result<(), AppError>>().await
    };
    let _chats = client.serve("a").stream_handler(chat).await.expect("is served");
    let _calls = client.serve("b").handler(|_| async { Ok("b") }).await.expect("is served");
    let begin = || client.calling("a").deadline(Duration::from_secs(60)).stream("");

    let mut chats = Vec::new();
    for _ in 0..16 {
        let mut answers = soon("a slot", begin()).await.expect("opens");
        assert_eq!(soon("a token", answers.next()).await, Some(Ok("token".into())));
        chats.push(answers);
    }
    assert_eq!(client.call("b", "").await.expect("has a result").body, "b");

    let mut waiting = pin!(begin());
    assert!(waiting.as_mut().now_or_never().is_none());
    chats.pop();
    let mut answers = soon("a slot", waiting).await.expect("opens");
    assert_eq!(soon("a token", answers.next()).await, Some(Ok("token".into())));
}

#[tokio::test]
async fn a_declined_stream_goes_to_another_provider_or_fails_with_the_reason() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let other = connect(&node, 0).await;

    let decline = async |request: Request| Err::<(), _>(request.decline("no database"));
    let _declining = client.serve("a").accept_late().stream_handler(decline).await.expect("is served");
    let declined = open(&client).await.expect_err("is declined");
    assert_eq!(declined, CallError::Declined("no database".to_owned()));
    assert_eq!(declined.executed(), Executed::No);

    // A call with a deadline has started when its handler runs.
    let failed = client.call("a", "").await.expect_err("fails");
    assert_eq!(failed, CallError::Application { code: 503, body: "no database".into() });

    // This handler accepts by its first read.
    let _accepting = other.serve("a").accept_late().stream_handler(echo).await.expect("is served");
    for byte in 0..20 {
        let mut tunnel = open(&client).await.expect("opens");
        tunnel.write_u8(byte).await.expect("writes");
        assert_eq!(soon("the echo", tunnel.read_u8()).await.expect("reads"), byte);
    }
}

#[tokio::test]
async fn a_handler_that_ends_before_it_accepts_is_answered() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let handler = async |request: Request| match &*request.body {
        b"invalid" => Err(AppError::new(400, "invalid")),
        body => Ok(body.len().to_string()),
    };
    let _serving = client.serve("a").accept_late().stream_handler(handler).await.expect("is served");

    let failed = client.calling("a").endless().stream("invalid").await.expect_err("does not open");
    assert_eq!(failed, CallError::Application { code: 400, body: "invalid".into() });

    for len in [1, 200_000] {
        let mut answers = client.calling("a").endless().stream(vec![0; len]).await.expect("opens");
        assert_eq!(soon("the result", answers.next()).await, Some(Ok(len.to_string().into())));
    }
}
