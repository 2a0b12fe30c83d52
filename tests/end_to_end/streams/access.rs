//! Permissions for stored messages.

use anyhow::Result;
use sinew_client::streams::{DEAD_LETTERS, Rejection, Start, StreamConfig, StreamError};
use sinew_client::{Client, Identity};
use sinew_tests::{PATIENCE, Place, Site, User, soon};
use sinew_wire::stream::{Import, Operation};

use super::support::{read, take};

#[tokio::test]
async fn stored_messages_need_the_permissions_of_live_ones() -> Result<()> {
    let (user, site) = (User::at(&Place::Host)?, Site::loopback(1).remove(0));
    user.ok(&format!("sinew realm new shop --dir secrets --at {}", site.address)).await?;
    let node =
        site.launch(&[], &["--set", &format!("join_file={}", user.path("secrets/join").display())])?.start().await?;
    user.ok("sinew grant admin --manage > --publish > --subscribe >").await?;
    user.ok(
        "sinew grant clerk --manage notes --publish orders.new --subscribe orders.* --deny subscribe=orders.secret",
    )
    .await?;
    for (name, line, code) in [
        ("clerk", "stream create orders", 6),
        ("admin", "stream create orders", 0),
        ("admin", "stream create hr", 0),
        ("admin", "pub orders.secret hidden --level durable", 0),
        ("admin", "kv put config/lamp on", 6),
        ("admin", "kv get config/lamp", 6),
        ("clerk", "sub hr.> --from first", 6),
        ("clerk", "stream info hr", 6),
        ("clerk", "sub orders.* --consumer all", 6),
        ("clerk", "stream set orders --keep-count 1", 6),
        ("clerk", "stream rm orders", 6),
    ] {
        user.expect(&format!("sinew {line} --identity {name}.id --timeout 50s"), code, "").await?;
    }
    for (name, line, code, text) in [
        ("clerk", "stream create notes --topics pay.>", 6, "storing pay.> needs the permission to subscribe"),
        ("clerk", "stream create notes --topics orders.*", 6, "storing orders.* needs"),
        ("admin", "stream create notes", 0, ""),
        ("clerk", "stream set notes --topics pay.>", 6, "storing pay.> needs"),
        ("clerk", "stream rm notes", 0, ""),
        ("admin", "queue create jobs", 0, ""),
        ("clerk", "queue push jobs a.png", 6, "may not publish"),
        ("clerk", "queue work jobs --exec cat", 6, "may not subscribe"),
        ("clerk", "kv put config/lamp on", 6, "may not publish"),
    ] {
        user.expect(&format!("sinew {line} --identity {name}.id --timeout 50s"), code, text).await?;
    }
    let builder = Client::builder().identity(Identity::load(&user.path("clerk.id"))?).server(node.url("tls"));
    let clerk = builder.stream_timeout(PATIENCE).connect().await?;
    assert_eq!(clerk.streams().await?.iter().map(|info| &info.config.name).collect::<Vec<_>>(), ["orders"]);
    let is_denied = |error| matches!(error, Some(StreamError::Rejected(Rejection::Denied(_))));
    assert!(is_denied(clerk.manage_store(Vec::new()).await.err()));

    // Managing a stream is not enough to import into it.
    let import = Import { stream: "notes".to_owned(), stream_id: 0, source: (1, 1), after: 0, seq: 1, message: None };
    assert!(is_denied(clerk.send_operation(Operation::Import(Box::new(import)), None).await?.await.err()));

    // A denied write does not hold up the one behind it.
    let (denied, allowed) =
        tokio::join!(clerk.message("orders.secret").durable(), clerk.message("orders.new").durable());
    assert!(is_denied(denied.err()));
    let mut reader = clerk.stream("orders").filter("orders.*").read(Start::First).await?;
    assert_eq!(read(&mut reader).await?.seq(), allowed?.seq);

    let mut worker = clerk.stream("orders").filter("orders.paid").consumer("paid").messages().await?;
    std::fs::write(user.path("list"), user.ok("sinew acl").await?.replace("orders.*", "news"))?;
    let (applied, message, job) =
        tokio::join!(user.ok("sinew acl apply list"), read(&mut reader), soon("the end", worker.next()));
    applied?;
    assert!(is_denied(message.unwrap_err().downcast().ok()));
    assert!(job?.is_none() && is_denied(worker.end_reason()));
    Ok(())
}

#[tokio::test]
async fn the_index_hides_denied_topics_and_only_managers_purge() -> Result<()> {
    let (user, site) = (User::at(&Place::Host)?, Site::loopback(1).remove(0));
    user.ok(&format!("sinew realm new shop --dir secrets --at {}", site.address)).await?;
    let node =
        site.launch(&[], &["--set", &format!("join_file={}", user.path("secrets/join").display())])?.start().await?;
    user.ok("sinew grant admin --manage > --publish > --subscribe > --publish $queue.> --subscribe $queue.>").await?;
    user.ok("sinew grant clerk --manage jobs --subscribe orders.> --subscribe $dead.> --deny subscribe=orders.m.>")
        .await?;
    let connect = async |name: &str| {
        let builder = Client::builder().identity(Identity::load(&user.path(name))?).server(node.url("tls"));
        anyhow::Ok(builder.stream_timeout(PATIENCE).connect().await?)
    };
    let (admin, clerk) = (connect("admin.id").await?, connect("clerk.id").await?);
    admin.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
    // The hidden topics fill several pages, and the last messages are theirs.
    let (mut receipts, hidden) = (Vec::new(), (0..4_000).map(|number| format!("orders.m.{number:0200}")));
    for topic in ["orders.a".to_owned(), "orders.z".to_owned()].into_iter().chain(hidden) {
        receipts.push(admin.message(topic).send_durable().await?);
    }
    futures::future::try_join_all(receipts).await?;

    let orders = clerk.stream("orders");
    assert_eq!(orders.topics().await?.iter().map(|row| &row.topic).collect::<Vec<_>>(), ["orders.a", "orders.z"]);
    assert!(orders.get(3).await?.is_none());
    let mut reader = orders.read(Start::Last).await?;
    assert_eq!([read(&mut reader).await?.seq(), read(&mut reader).await?.seq()], [1, 2]);
    admin.stream("orders").purge().from_seq(6).await?;
    assert_eq!(orders.last().await?.map(|last| last.seq()), Some(2));

    let is_denied = |error| matches!(error, Some(StreamError::Rejected(Rejection::Denied(_))));
    assert!(is_denied(orders.purge().await.err()));
    assert!(is_denied(orders.clone().filter("hr.>").topics().await.err()));
    for name in ["jobs", "mails"] {
        let queue = admin.queue(name).await?;
        queue.push("a").await?;
        take(&mut queue.messages().await?).await?.term().await?;
    }
    assert!(is_denied(clerk.dead_letters("mails").discard().await.err()));
    assert!(is_denied(clerk.stream(DEAD_LETTERS).filter("$dead.*.workers").purge().await.err()));
    assert_eq!(clerk.dead_letters("jobs").requeue().await?, 0, "it may not read the job");
    assert_eq!(clerk.dead_letters("jobs").discard().await?, 1);
    Ok(())
}
