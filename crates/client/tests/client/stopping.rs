//! Whatever a handler uses outlives the handler, and the client of a node ends with that node.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use sinew_client::{
    AnnounceError, CallError, Client, Error, HandlerError, Procedure, ProcedureError, PublishError, Request, Serving,
};
use sinew_node::{Node, Settings};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::soon::soon;
use crate::support::embedded;

type Step = Procedure<u32, u32>;

const ORDER: Step = Procedure::new("shop.order");
const PRICE: Step = Procedure::new("shop.price");
const TAX: Step = Procedure::new("shop.tax");

const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(100);

/// Serves `step` with a handler that takes `time`, and then calls `next` with a smaller number unless it has got 0.
async fn relay(client: &Client, step: Step, time: Duration, next: Step) -> Result<Serving, Error> {
    let serving = step.serve(client).handler_with(client.clone(), move |client, number, _| async move {
        sleep(time).await;
        Ok(if number == 0 { 0 } else { next.call(&client, &(number - 1)).await? + 1 })
    });
    Ok(serving.await?)
}

/// Places ten orders that each pass two further handlers, and runs `stop` while the orders are running.
async fn order_during<T>(caller: &Client, stop: impl Future<Output = T>) -> Result<T, Error> {
    let orders = try_join_all((0..10).map(|_| ORDER.calling(caller).deadline(60 * SECOND).send(&2)));
    let (results, stopped) = tokio::join!(orders, async {
        sleep(MOMENT).await;
        stop.await
    });

    assert_eq!(results?, [2; 10]);
    Ok(stopped)
}

#[tokio::test(start_paused = true)]
async fn procedures_that_stop_together_can_still_call_each_other() -> Result<(), Error> {
    // The longer time exceeds both the close timeout and the node's wait for a successor.
    for (time, is_reversed) in [(SECOND, false), (SECOND, true), (8 * SECOND, false), (8 * SECOND, true)] {
        let (node, app) = embedded(|_| {}).await;
        let caller = node.client().await?;
        let mut all = vec![
            relay(&app, ORDER, time, PRICE).await?,
            relay(&app, PRICE, MOMENT, TAX).await?,
            relay(&app, TAX, MOMENT, TAX).await?,
        ];
        if is_reversed {
            all.reverse();
        }

        let begun = Instant::now();
        order_during(&caller, try_join_all(all.into_iter().map(Serving::stop))).await??;
        assert!(begun.elapsed() < time + SECOND);
        assert!(matches!(PRICE.call(&caller, &0).await, Err(ProcedureError::Call(CallError::NoProvider { .. }))));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_spawned_task_calls_a_stopping_procedure_through_its_parent() -> Result<(), Error> {
    let (_node, app) = embedded(|_| {}).await;
    let spawn = async |client: Client, _, request: Request| {
        sleep(4 * SECOND).await;
        Ok(tokio::spawn(PRICE.calling(&client).parent(&request).send(&2)).await??)
    };
    let order = ORDER.serve(&app).handler_with(app.clone(), spawn).await?;
    let price = PRICE.serve(&app).concurrency(1).handler(async |number, _| Ok(number)).await?;

    order_during(&app, async { tokio::try_join!(price.stop(), order.stop()) }).await??;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn procedures_that_call_each_other_stop_although_calls_keep_coming() -> Result<(), Error> {
    let (node, app) = embedded(|_| {}).await;
    let caller = node.client().await?;
    let order = relay(&app, ORDER, 3 * MOMENT, PRICE).await?;
    let price = relay(&app, PRICE, 3 * MOMENT, ORDER).await?;

    let load = join_all((0..8).map(async |number| {
        sleep(MOMENT * (number + 2)).await;
        loop {
            let _any = ORDER.call(&caller, &3).await;
            sleep(MOMENT).await;
        }
    }));
    let begun = Instant::now();
    tokio::select! {
        _ = load => unreachable!("the load has no end"),
        stopped = order_during(&caller, async { tokio::try_join!(order.stop(), price.stop()) }) => stopped??,
    };
    assert!(begun.elapsed() < 20 * SECOND, "{:?}", begun.elapsed());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_procedure_that_stops_alone_does_not_wait_for_its_callers() -> Result<(), Error> {
    let (_node, app) = embedded(|_| {}).await;
    let _order = relay(&app, ORDER, 5 * SECOND, PRICE).await?;
    let price = relay(&app, PRICE, MOMENT, PRICE).await?;

    let begun = Instant::now();
    let (_, stopped) = tokio::join!(ORDER.call(&app, &1), async {
        sleep(MOMENT).await;
        price.stop().await.map(|()| begun.elapsed())
    });
    assert!(stopped? < SECOND);
    Ok(())
}

#[tokio::test]
async fn a_running_handler_can_use_the_whole_client_during_a_close() -> Result<(), Error> {
    let directory = tempfile::tempdir().expect("is created");
    let (node, caller) = embedded(|settings| settings.data_dir = Some(directory.path().into())).await;
    let address = node.client_addresses()[0].to_string();
    let app = Client::builder().server(address).close_timeout(crate::PATIENCE).connect().await?;
    let bucket = caller.bucket("orders").await?;

    let closing = Arc::new(Notify::new());
    let handle =
        async |(client, closing): (Client, Arc<Notify>), number: u32, _: Request| -> Result<u32, HandlerError> {
            let announcement = client.announce("shop.busy").await?;
            client.publish("begun", "").await?;

            closing.notified().await;
            announcement.update([("step", "last")]).await?;
            client.publish("done", "").await?;
            client.bucket("orders").await?.put("last", "paid").await?;
            Ok(PRICE.call(&client, &number).await?)
        };
    let order = ORDER.serve(&app).handler_with((app.clone(), Arc::clone(&closing)), handle).await?;
    let _price = PRICE.serve(&app).handler(async |number, _| Ok(number)).await?;

    let mut begun = caller.subscribe("begun").await?;
    let (result, closed) = tokio::join!(ORDER.calling(&caller).deadline(crate::PATIENCE).send(&7), async {
        soon("the handler", futures::StreamExt::next(&mut begun)).await;
        tokio::join!(biased; app.close(), async { closing.notify_one() }).0
    });
    assert_eq!((result, closed), (Ok(7), Ok(())));
    assert!(bucket.get("last").await?.is_some());
    assert_eq!(soon("the end", order.ended()).await, AnnounceError::Closed);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_close_keeps_its_timeout_if_a_handler_does_not_end() -> Result<(), Error> {
    let (node, app) = embedded(|_| {}).await;
    let caller = node.client().await?;
    let _order = relay(&app, ORDER, 3600 * SECOND, PRICE).await?;

    let begun = Instant::now();
    let (result, closed) = tokio::join!(ORDER.call(&caller, &0), async {
        sleep(MOMENT).await;
        app.close().await
    });
    assert!(result.is_err() && closed.is_ok() && begun.elapsed() < 5 * SECOND);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_the_client_that_a_node_has_made_ends_with_it() -> Result<(), Error> {
    let (node, made) = embedded(|_| {}).await;
    let address = node.client_addresses()[0].clone();
    let connected = sinew_client::connect(address.to_string()).await?;
    drop(node);

    assert_eq!(
        soon("the failure", relay(&made, ORDER, MOMENT, PRICE)).await.map(drop).map_err(|error| error.to_string()),
        Err("the client is closed".to_owned())
    );
    assert!(matches!(soon("the failure", made.publish("a", "b")).await, Err(PublishError::Closed)));

    sleep(5 * SECOND).await;
    let (_next, _client) = embedded(|settings| settings.listen = Some(vec![address])).await;
    drop(soon("the reconnect", connected.subscribe("a")).await?);
    Ok(())
}

#[tokio::test]
async fn a_node_makes_a_client_whatever_its_name_is() -> Result<(), Error> {
    let node = Node::start_with(Settings::embedded("my shop")).await.expect("starts");
    Ok(node.client().await?.close().await?)
}
