//! Versions, weights and descriptions, through a real node in the same process.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use serde_json::json;
use sinew_client::{
    AnnounceError, AppError, CachePolicy, CallError, Client, ProviderHealth, Refusal, Schema, ServeBuilder,
    ServiceInstance, Serving,
};
use sinew_node::Node;
use tokio::sync::mpsc;

use crate::PATIENCE;
use crate::calls::{connect, node};
use crate::soon::soon;

/// A provider of `orders` that answers with its version.
async fn provider(node: &Node, version: &'static str, options: impl FnOnce(ServeBuilder) -> ServeBuilder) -> Serving {
    let builder = options(connect(node, 0).await.serve("orders").version(version));
    builder.handler(move |_| async move { Ok::<_, AppError>(version) }).await.expect("is served")
}

async fn instance(client: &Client, version: &str) -> ServiceInstance {
    let all = client.lookup("orders").await.expect("is provided");
    all.into_iter().find(|one| one.version() == Some(version)).expect("has that version")
}

/// How many of 50 calls this version answers.
async fn answered_by(client: &Client, version: &str) -> usize {
    let replies = join_all((0..50).map(|_| client.call("orders", ""))).await;
    replies.into_iter().filter(|reply| reply.as_ref().expect("is answered").body == version).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_for_a_version_reaches_it_or_fails_in_spite_of_the_cache() {
    let (_dir, node) = node().await;
    let cached = |it: ServeBuilder| it.cache(CachePolicy { ttl_ms: 60_000, max_bytes: 64, ..CachePolicy::default() });
    let (_one, two) = (provider(&node, "1", cached).await, provider(&node, "2", cached).await);
    let caller = connect(&node, 0).await;

    caller.call("orders", "").await.expect("is answered");
    for version in ["1", "2", "1", "2"] {
        assert_eq!(caller.calling("orders").version(version).send("").await.expect("is answered").body, version);
    }

    let gathered = caller.calling("orders").version("2").gather("").await.expect("is sent");
    let answered: Vec<_> = gathered.map(|answer| answer.expect("is one").instance).collect().await;
    assert_eq!(answered, [Some(instance(&caller, "2").await.instance)]);

    two.stop().await.expect("stops");
    let error = caller.calling("orders").version("2").send("").await.expect_err("is gone");
    assert_eq!(error.to_string(), "orders: nobody provides version 2");
    let invalid = caller.calling("orders").version("").send("").await;
    assert!(matches!(invalid, Err(CallError::Refused(Refusal::InvalidName(_)))), "{invalid:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_moves_the_calls_from_blue_to_green() {
    let (_dir, node) = node().await;
    let _both = (provider(&node, "blue", |it| it).await, provider(&node, "green", |it| it.weight(0)).await);
    let operator = connect(&node, 0).await;
    let (blue, green) = (instance(&operator, "blue").await, instance(&operator, "green").await);

    assert_eq!((blue.weight(), green.weight(), answered_by(&operator, "blue").await), (100, 0, 50));
    assert_eq!(operator.calling("orders").instance(&green).send("").await.expect("is answered").body, "green");
    assert_eq!(operator.calling("orders").gather("").await.expect("is sent").count().await, 2);

    operator.set_weight(&blue, 0).await.expect("is changed");
    let error = operator.call("orders", "").await.expect_err("nobody takes it");
    assert!(matches!(&error, CallError::NotSent(why) if why.contains("weight 0")), "{error}");

    operator.set_weight(&green, 100).await.expect("is changed");
    assert_eq!(answered_by(&operator, "green").await, 50);
    assert!(matches!(operator.set_weight(&blue, 10_001).await, Err(CallError::Refused(_))));
    assert_eq!(instance(&operator, "blue").await.weight(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_describes_itself_while_it_is_busy_and_down() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let schema = Schema { argument: Some(json!({ "title": "x".repeat(60_000) })), ..Schema::default() };
    let (started, mut starts) = mpsc::channel(8);
    let stuck = async |started: mpsc::Sender<()>, _| {
        started.send(()).await?;
        std::future::pending::<Result<(), AppError>>().await
    };
    let builder = client.serve("orders").version("1").concurrency(1).schema(schema.clone());
    let serving = builder.handler_with(started, stuck).await.expect("is served");

    let _running = client.calling("orders").deadline(PATIENCE).stream("").await.expect("is sent");
    soon("the start", starts.recv()).await;
    serving.health(ProviderHealth::Down);

    let instance = instance(&client, "1").await;
    let description = client.describe(&instance, Duration::from_secs(10)).await.expect("is described");
    assert_eq!((description.health, description.schema), (ProviderHealth::Down, Some(schema)));
    assert!(description.host.is_some() && starts.is_empty());

    let error = client.calling("orders").instance(&instance).send("").await.expect_err("is down");
    assert!(matches!(&error, CallError::NotSent(why) if why.contains("down")), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_weight_or_schema_beyond_its_limit_is_refused() {
    let (_dir, node) = node().await;
    let client = connect(&node, 0).await;
    let schema = Schema { result: Some(json!("x".repeat(Schema::MAX_BYTES))), ..Schema::default() };

    for builder in [client.serve("orders").weight(10_001), client.serve("orders").schema(schema)] {
        let served = builder.handler(async |_| Ok(())).await;
        assert!(matches!(served, Err(AnnounceError::Metadata(_))), "{served:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_and_streams_say_who_has_answered() {
    let (_dir, node) = node().await;
    let (_one, _two) = (provider(&node, "1", |it| it).await, provider(&node, "2", |it| it).await);
    let unending = async |mut request: sinew_client::Request| {
        request.sender.send("first").await?;
        std::future::pending::<Result<(), AppError>>().await
    };
    let caller = connect(&node, 0).await;
    let _feed = caller.serve("feed").stream_handler(unending).await.expect("is served");

    for _ in 0..4 {
        let call = caller.calling("orders").strategy(sinew_client::Strategy::RoundRobin);
        let reply = call.send("").await.expect("is answered");
        let (by, version) = (reply.answered_by().expect("is known"), String::from_utf8_lossy(&reply.body));
        let listed = instance(&caller, &version).await;
        assert_eq!(
            (by.provider, by.instance, by.version.as_deref()),
            (listed.provider, listed.instance, Some(&*version))
        );
    }

    for (call, version) in [(caller.calling("feed"), None), (caller.calling("orders").version("2"), Some("2"))] {
        let mut answers = call.stream("").await.expect("is sent");
        answers.next().await.expect("has an item").expect("is one");
        assert_eq!(answers.answered_by().expect("is known").version.as_deref(), version);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_described_by_the_instance_that_gets_most_calls() {
    let (_dir, node) = node().await;
    let _canary = provider(&node, "2", |it| it.weight(5)).await;
    let _main = provider(&node, "1", |it| it.about("Lists orders")).await;
    let client = connect(&node, 0).await;

    let told = client.describe("orders", Duration::from_secs(60)).await.expect("is described");
    assert_eq!((told.about.as_deref(), told.version.as_deref()), (Some("Lists orders"), Some("1")));
    let nobody = client.describe("other", Duration::from_secs(60)).await;
    assert!(matches!(nobody, Err(CallError::NoProvider { .. })), "{nobody:?}");
}
