//! The commands against one node.

use anyhow::Result;
use sinew_tests::{Node, Place, User};

/// Runs each command, and requires its exit code and a part of its output.
async fn script(user: &User, node: &Node, steps: &[(&str, i32, &str)]) -> Result<()> {
    for (line, code, text) in steps {
        user.expect(&format!("sinew {line} --server {} --timeout 50s", node.url("tls")), *code, text).await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_acked_publish_learns_whether_it_was_stored() -> Result<()> {
    let steps = [
        ("stream create one --keep-count 1 --full refuse", 0, "stores one.>"),
        ("pub one.a x --level acked --json", 0, r#""delivered":1"#),
        ("pub one.a y --level acked --json", 3, r#""dropped":1"#),
    ];
    script(&User::at(&Place::Host)?, &Node::start(&[]).await?, &steps).await
}

#[tokio::test]
async fn messages_ids_and_consumers_survive_a_kill() -> Result<()> {
    let (user, node) = (User::at(&Place::Host)?, Node::start(&[]).await?);
    let before = [
        ("stream ls", 0, "no streams"),
        ("pub orders.new x --level durable", 4, "sinew stream create"),
        ("stream create orders --keep 30d", 0, "stores orders.>"),
        ("stream create orders --keep 30d", 0, "30days"),
        ("stream create orders", 1, "other settings"),
        ("stream create new --topics *.new", 1, "overlaps orders.>"),
        ("stream create a.b", 2, "invalid name"),
        ("pub orders.new m1 --level durable --id a", 0, "stored as 1 on 1 disk"),
        ("pub orders.paid p{{n}} --template --count 4 --level durable", 0, "the last as 5"),
        ("sub orders.> --consumer billing --count 2", 0, "m1\np1\n"),
    ];
    script(&user, &node, &before).await?;
    let after = [
        ("pub orders.new m1 --level durable --id a", 0, "already stored as 1"),
        ("sub orders.> --consumer billing --count 1", 0, "p2\n"),
        ("sub orders.new --consumer billing", 1, "receives orders.>"),
        ("stream info orders --json", 0, r#""pending":2"#),
        ("sub orders.> --from 4 --count 1", 0, "p3\n"),
        ("sub > --from 10m --no-follow", 0, "m1\np1\np2\np3\np4\n"),
        ("sub other --from first", 4, "no stream stores other"),
        ("stream set orders --keep unlimited --keep-last 1", 0, "keeps the last 1 per topic"),
        ("sub > --from first --no-follow", 0, "m1\np4\n"),
        ("stream export orders", 0, r#""payload":"p4""#),
        ("bench pub orders.x --level durable --count 500 --publishers 2", 0, r#""sent":500"#),
        ("bench replay orders", 0, r#""received":3"#),
        ("stream rm orders --consumer billing", 0, "removed the consumer"),
        ("stream rm orders", 0, "removed"),
        ("stream info orders", 4, "named orders"),
    ];
    script(&user, &node.kill_and_restart(&[]).await?, &after).await
}

#[tokio::test]
async fn keys_and_jobs_survive_a_kill() -> Result<()> {
    let (user, node) = (User::at(&Place::Host)?, Node::start(&[]).await?);
    std::fs::write(user.path("jobs"), "\u{feff}a\r\n\r\nb\r\nc\r\n")?;
    let before = [
        ("kv get config/lamp.7", 4, "no bucket named config"),
        ("kv put config/lamp.7 on", 0, "revision 1"),
        ("stream set config --history 3", 0, "the last 3 per key"),
        ("kv put config/lamp.7 off --if-revision 1", 0, "revision 2"),
        ("kv put lamp.7 off", 2, "with a slash"),
        ("kv put config/lamp.* off", 2, "in the key"),
        ("queue push config x", 1, "config is a bucket, not a queue"),
        ("queue push jobs --lines --file jobs", 0, "stored 3 messages"),
    ];
    script(&user, &node, &before).await?;
    let after = [
        ("kv put config/lamp.7 dim --if-revision 1", 1, "the current revision is 2"),
        ("kv get config/lamp.7", 0, "off\n"),
        ("kv watch config/lamp.* --count 1", 0, "lamp.7 = off"),
        ("kv history config/lamp.7 --json", 0, r#""value":"on""#),
        ("kv delete config/lamp.7", 0, "revision 3"),
        ("kv get config/lamp.7", 4, "has no value"),
        ("kv ls config", 0, "no values"),
        ("queue work jobs --exec false --max-deliveries 2 --count 2", 0, "job 1 failed in delivery 2"),
        ("queue work jobs --exec cat --count 2", 0, "bc"),
        ("sub $dead.jobs.> --from first --count 1 --json", 0, r#""payload":"a""#),
        ("queue ls --json", 0, r#""pending":0"#),
    ];
    script(&user, &node.kill_and_restart(&[]).await?, &after).await
}

#[tokio::test]
#[ignore = "slow"]
async fn messages_keys_and_dead_letters_are_found_and_removed() -> Result<()> {
    let steps = [
        ("stream create orders", 0, ""),
        ("stream get orders", 4, "orders has no message"),
        ("pub orders.new n{{n}} --template --count 3 --level durable", 0, ""),
        ("pub orders.paid p{{n}} --template --count 2 --level durable", 0, ""),
        ("stream get orders", 0, "p2\n"),
        ("stream get orders 2 --json", 0, r#""payload":"n2""#),
        ("stream get orders --match *.new --raw", 0, "n3"),
        ("stream get orders 4 --match *.new", 4, "no message 4 on *.new"),
        ("stream topics orders", 0, "orders.new   3         3\norders.paid  2         5"),
        ("sub orders.> --from last --no-follow", 0, "n3\np2\n"),
        ("sub orders.> --from last --consumer billing", 2, "only a reader"),
        ("stream purge orders --match orders.new --keep-newest 1", 0, "removed 2 messages"),
        ("stream purge orders --from-seq 4 --to-seq 4 --json", 0, r#""messages":1"#),
        ("sub orders.> --from first --no-follow", 0, "n3\np2\n"),
        ("stream purge orders", 0, "removed 2 messages"),
        ("stream purge nothing", 4, "named nothing"),
        ("kv put config/a on", 0, ""),
        ("kv purge config/a --if-revision 7", 1, "the current revision is 1"),
        ("kv purge config/a", 0, "purged, revision 2"),
        ("kv purge orders/a", 1, "orders is a stream, not a bucket"),
        ("queue push jobs a", 0, ""),
        ("queue work jobs --exec false --max-deliveries 1 --count 1", 0, ""),
        ("queue requeue jobs 2", 4, "jobs has no dead letter 2"),
        ("queue requeue jobs", 0, "requeued 1 dead letter"),
        ("queue ls --json", 0, r#""dead":0"#),
        ("queue ls --json", 0, r#""dead_total":1"#),
        ("queue work jobs --exec false --count 1", 0, "job 2 failed"),
        ("queue drop-dead jobs 2 --json", 0, r#""letters":1"#),
        ("stream topics dead-letters", 0, "no messages"),
    ];
    script(&User::at(&Place::Host)?, &Node::start(&[]).await?, &steps).await
}

#[tokio::test]
async fn an_order_and_the_causes_of_failures_survive_a_kill() -> Result<()> {
    let user = User::at(&Place::Host)?;
    let node = Node::start(&[]).await?;
    let before = [
        ("queue push jobs a --key ann", 0, ""),
        ("queue push jobs b --key ann", 0, ""),
        ("queue order jobs 0", 2, "such as 2,3"),
        ("queue order jobs key --consumer typo", 4, "typo"),
        ("queue dead jobs", 0, "no dead letters"),
        ("queue dead typo", 4, "typo"),
        ("queue work jobs --order-by key --exec false --max-deliveries 2 --count 1", 0, ""),
    ];
    script(&user, &node, &before).await?;

    let after = [
        ("queue order jobs", 0, "order by topic (in a queue, by key)"),
        ("queue order jobs none", 1, "begun or blocked"),
        ("queue jobs jobs", 0, "1    retrying  1"),
        ("queue jobs jobs --state blocked --json", 0, r#""seq":2"#),
        ("queue work jobs --exec false --count 1", 0, ""),
        ("queue dead jobs", 0, "LAST ERROR"),
        ("queue dead jobs --json", 0, r#""attempts":2"#),
    ];
    script(&user, &node.kill_and_restart(&[]).await?, &after).await
}

#[tokio::test]
async fn the_benchmark_reads_what_it_has_filled_in() -> Result<()> {
    let steps = [
        ("stream create big", 0, ""),
        ("bench fill big --count 50 --spread 10", 0, r#""sent":50"#),
        ("bench fill big --count 50 --spread 10 --with ids", 0, r#""sent":50"#),
        ("stream topics big --json", 0, r#""messages":10"#),
        ("bench read big --count 20", 0, r#""reads":20"#),
        ("bench read big --count 20 --by reader", 0, r#""reads":20"#),
        ("kv create keys", 0, ""),
        ("bench fill keys --count 50 --with keys", 0, ""),
        ("bench read keys --count 20 --by key", 0, r#""reads":20"#),
        ("queue create jobs", 0, ""),
        ("bench fill jobs --count 50 --with delayed-jobs", 0, ""),
        ("queue ls --json", 0, r#""pending":50"#),
    ];
    script(&User::at(&Place::Host)?, &Node::start(&[]).await?, &steps).await
}
