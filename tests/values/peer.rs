//! The Rust program of `test_values.py`, which describes its procedures.

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use sinew_client::{AppError, Client, Procedure};

#[tokio::main]
async fn main() -> Result<()> {
    let client = sinew_client::connect(std::env::args().nth(1).context("name a server")?).await?;
    let act = async |client: Client, task: Value| act(&client, &task).await.map(|got| [got]).map_err(AppError::text);

    let _servings = [
        client.serve("rust.describe").typed_handler(async |value: Value| Ok([describe(value)])).await?,
        client.serve("rust.make").typed_handler(async |[described]: [Value; 1]| Ok(make(described))).await?,
        client.serve("rust.act").typed_handler_with(client.clone(), act).await?,
    ];
    println!("ready");
    std::future::pending().await
}

async fn act(client: &Client, task: &Value) -> Result<Value> {
    let name = task["name"].as_str().context("a name")?.to_owned();
    let (described, value) = ([task["value"].clone()], make(task["value"].clone()));

    Ok(match task["do"].as_str().unwrap_or_default() {
        "send argument" => client.call_typed::<_, Value>(name, &value).await?[0].take(),
        "send message" => json!(client.message(name).json(&value).publish().await?),
        "send retained" => json!(client.message(name).json(&value).retain().publish().await?),
        "receive result" => describe(client.call_typed(name, &described).await?),
        "receive answer" => {
            let procedure = Procedure::<[Value; 1], Value>::new(name.leak());
            let mut answers = procedure.calling(client).gather(&described).await?;
            describe(futures::StreamExt::next(&mut answers).await.context("an answer")??.result?)
        }
        other => bail!("cannot {other}"),
    })
}

fn make(described: Value) -> Value {
    if let Some(digits) = described["$int"].as_str() {
        return digits.parse().expect("the test sends digits");
    }
    with_parts(described, make)
}

fn describe(value: Value) -> Value {
    if value.as_number().and_then(serde_json::Number::as_i128).is_some_and(|integer| integer.abs() > 1 << 53) {
        return json!({ "$int": value.to_string() });
    }
    with_parts(value, describe)
}

fn with_parts(value: Value, change: fn(Value) -> Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(change).collect(),
        Value::Object(fields) => fields.into_iter().map(|(key, item)| (key, change(item))).collect(),
        scalar => scalar,
    }
}
