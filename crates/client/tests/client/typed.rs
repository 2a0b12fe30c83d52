//! Procedures that are declared with their types, and the JSON of all typed calls.

use std::time::Duration;

use anyhow::Context;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use sinew_client::{
    AppError, CallError, Client, Error, Executed, HandlerError, Procedure, ProcedureError, Request, Response,
};

use crate::support::embedded;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    count: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    total: f64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("only {left} are left")]
struct SoldOut {
    left: u32,
}

const ORDER: Procedure<Order, Receipt, SoldOut> = Procedure::new("shop.order");

async fn order(order: Order, _: Request) -> Result<Receipt, HandlerError<SoldOut>> {
    match order.count {
        0 => Err(AppError::new(404, r#"{"left":0}"#).into()),
        1..=5 => Ok(Receipt { total: 2.5 * f64::from(order.count) }),
        _ => Err(SoldOut { left: 5 }.into()),
    }
}

fn application(code: u16, body: &'static str) -> CallError {
    CallError::Application { code, body: body.into() }
}

#[tokio::test]
async fn a_declared_procedure_returns_its_result_or_its_error() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let absent = ORDER.call(&client, &Order { count: 2 }).await.expect_err("has no provider");
    assert_eq!(absent.executed(), Executed::No);
    assert!(matches!(absent, ProcedureError::Call(CallError::NoProvider { .. })));

    let _serving = ORDER.serve(&client).concurrency(2).idempotent().handler(order).await?;
    assert_eq!(ORDER.call(&client, &Order { count: 2 }).await?, Receipt { total: 5.0 });

    let declared = ORDER.call(&client, &Order { count: 9 }).await.expect_err("is too many");
    assert_eq!((declared.declared(), declared.executed()), (Some(&SoldOut { left: 5 }), Executed::Yes));

    // The body would fit the declared error, but the code is another.
    let other = ORDER.call(&client, &Order { count: 0 }).await;
    assert_eq!(other, Err(ProcedureError::Call(application(404, r#"{"left":0}"#))));
    Ok(())
}

#[tokio::test]
async fn a_declared_procedure_is_plain_json_for_untyped_callers_and_providers() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let serving = ORDER.serve(&client).handler(order).await?;
    assert_eq!(client.call("shop.order", r#"{"count":2}"#).await?.body, r#"{"total":5.0}"#);
    assert_eq!(client.call("shop.order", r#"{"count":9}"#).await, Err(application(422, r#"{"left":5}"#)));
    assert!(matches!(client.call("shop.order", "[]").await, Err(CallError::Application { code: 400, .. })));
    serving.stop().await?;

    let refuse = async |_| Err::<(), _>(AppError::json(409, &SoldOut { left: 1 }));
    let _serving = client.serve("shop.order").handler(refuse).await?;
    let refused = ORDER.error_code(409).call(&client, &Order { count: 2 }).await.expect_err("is refused");
    assert_eq!(refused.declared(), Some(&SoldOut { left: 1 }));
    Ok(())
}

#[tokio::test]
async fn the_bare_text_and_the_empty_payload_of_other_sdks_are_understood() -> Result<(), Error> {
    const ECHO: Procedure<Option<String>, Option<String>> = Procedure::new("echo");
    let (_node, client) = embedded(|_| {}).await;
    let _serving = ECHO.serve(&client).handler(async |text, _| Ok(text)).await?;

    for (sent, returned) in [("", "null"), ("Ada", r#""Ada""#), (r#""Ada""#, r#""Ada""#)] {
        assert_eq!(client.call("echo", sent).await?.body, returned);
    }
    assert_eq!(client.calling("echo").header("Sinew-Text", "1").send("42").await?.body, r#""42""#);
    assert!(matches!(client.call("echo", "42").await, Err(CallError::Application { code: 400, .. })));
    Ok(())
}

#[tokio::test]
async fn the_options_of_a_typed_call_reach_the_handlers() -> Result<(), Error> {
    const SEEN: Procedure<(), (u8, u64, Option<Vec<u8>>)> = Procedure::new("seen");
    let report = async |number, (), request: Request| {
        Ok((number, request.time_left().as_secs(), request.headers().get("a").map(Vec::from)))
    };
    let (node, client) = embedded(|_| {}).await;
    let other = node.client().await?;
    let _first = SEEN.serve(&client).handler_with(1, report).await?;
    let _second = SEEN.serve(&other).handler_with(2, report).await?;

    let call = SEEN.calling(&client).deadline(Duration::from_secs(200)).header("a", "b");
    let (_, seconds, header) = call.clone().send(&()).await?;
    assert!((100..=200).contains(&seconds) && header.as_deref() == Some(b"b"));

    let answers: Vec<_> = call.gather(&()).await?.try_collect().await?;
    let mut numbers: Vec<_> = answers.into_iter().map(|answer| answer.result.expect("is answered").0).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 2]);
    Ok(())
}

async fn fail(client: Client, how: String, _: Request) -> Result<(), HandlerError> {
    let boxed = || Err::<(), Box<dyn std::error::Error + Send + Sync>>("in a box".into());
    let as_sdk_error = async || Ok::<_, Error>(client.call("shop.order", r#"{"count":0}"#).await?);

    match how.as_str() {
        "anyhow" => drop("x".parse::<u8>().context("no count")?),
        "boxed" => boxed()?,
        "untyped" => drop(client.call("shop.order", r#"{"count":0}"#).await?),
        "error" => drop(as_sdk_error().await?),
        "typed" => _ = ORDER.call(&client, &Order { count: 0 }).await?,
        "declared" => _ = ORDER.call(&client, &Order { count: 9 }).await?,
        "context" => _ = ORDER.call(&client, &Order { count: 0 }).await.context("no order")?,
        _ => drop(client.call("absent", "").await?),
    }
    Ok(())
}

#[tokio::test]
async fn a_handler_takes_any_error_and_keeps_the_code_of_a_nested_call() -> Result<(), Error> {
    const FAIL: Procedure<String, ()> = Procedure::new("fail");
    const RESELL: Procedure<Order, Receipt, SoldOut> = Procedure::new("resell").error_code(409);
    let resell = async |client: Client, order, _| Ok(ORDER.call(&client, &order).await?);

    let (_node, client) = embedded(|_| {}).await;
    let _order = ORDER.serve(&client).handler(order).await?;
    let _fail = FAIL.serve(&client).handler_with(client.clone(), fail).await?;
    let _resell = RESELL.serve(&client).handler_with(client.clone(), resell).await?;

    let not_found = application(404, r#"{"left":0}"#);
    for (how, expected) in [
        ("anyhow", application(1, "no count: invalid digit found in string")),
        ("boxed", application(1, "in a box")),
        ("untyped", not_found.clone()),
        ("error", not_found.clone()),
        ("typed", not_found.clone()),
        ("context", not_found),
        ("declared", application(422, r#"{"left":5}"#)),
    ] {
        assert_eq!(FAIL.call(&client, &how.to_owned()).await, Err(ProcedureError::Call(expected)), "{how}");
    }

    let absent = FAIL.call(&client, &"absent".to_owned()).await;
    assert!(matches!(absent, Err(ProcedureError::Call(CallError::Application { code: 1, .. }))));

    let passed_on = RESELL.call(&client, &Order { count: 9 }).await.expect_err("is too many");
    assert_eq!(passed_on.declared(), Some(&SoldOut { left: 5 }));
    Ok(())
}

#[tokio::test]
async fn finite_floats_make_the_round_trip_unchanged() -> Result<(), Error> {
    const SAME: Procedure<Vec<f64>, Vec<f64>> = Procedure::new("same");
    let (_node, client) = embedded(|_| {}).await;
    let _serving = SAME.serve(&client).handler(async |numbers, _| Ok(numbers)).await?;

    let ordinary = (1..=1000).map(|n| 100.0 + 1.0 / f64::from(n));
    let all_sizes = (0..1000_u64).map(|n| f64::from_bits(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let extremes = [-0.0, f64::MAX, f64::MIN_POSITIVE, 5e-324];
    let sent: Vec<f64> = ordinary.chain(all_sizes).chain(extremes).filter(|number| number.is_finite()).collect();

    let bits = |numbers: &[f64]| numbers.iter().map(|number| number.to_bits()).collect::<Vec<_>>();
    assert_eq!(bits(&SAME.call(&client, &sent).await?), bits(&sent));
    assert_eq!(bits(&client.call_typed::<_, Vec<f64>>("same", &sent).await?), bits(&sent));
    Ok(())
}

#[tokio::test]
async fn an_empty_result_is_read_as_the_unit_type() -> Result<(), Error> {
    let (_node, client) = embedded(|_| {}).await;
    let _serving = client.serve("nothing").handler(async |_| Ok(Response::default())).await?;

    client.call_typed::<_, ()>("nothing", &1).await?;
    Procedure::<u8, ()>::new("nothing").call(&client, &1).await?;
    assert_eq!(client.call_typed::<_, Option<u8>>("nothing", &1).await?, None);
    assert!(matches!(client.call_typed::<_, u8>("nothing", &1).await, Err(CallError::Decode(_))));
    Ok(())
}
