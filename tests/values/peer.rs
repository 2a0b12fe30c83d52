//! The Rust program of `test_values.py`, which describes its procedures.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sinew_client::arrays::{self, Array, Dtype, Element, Payload};
use sinew_client::{AppError, Client, Procedure, Request, Response};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::builder().server(std::env::args().nth(1).context("name a server")?).arrays().connect().await?;
    let with_arrays =
        async |request: Request| Response::json(&[describe_arrays(&request.body).map_err(AppError::text)?]);
    let act = async |client: Client, task: Value| act(&client, &task).await.map(|got| [got]).map_err(AppError::text);

    let _servings = [
        client.serve("rust.describe").typed_handler(async |value: Value| Ok([describe(value)])).await?,
        client.serve("rust.describe-arrays").handler(with_arrays).await?,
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
        "send job" => json!(client.queue(&name).await?.push_json(&value).await?.seq),
        "send key" => json!(client.bucket("values").await?.put_json(&name, &value).await?),
        "receive job" if task["arrays"] == true => {
            let mut worker = client.queue(&name).await?.messages().await?;
            let job = worker.next().await.context("a job")?;
            let described = describe_arrays(job.payload())?;
            job.ack().await?;
            described
        }
        "receive key" if task["arrays"] == true => {
            describe_arrays(&client.bucket("values").await?.get(&name).await?.context("a value")?.value)?
        }
        "receive result" if task["arrays"] == true => {
            describe_arrays(&client.call(name, json!(described).to_string()).await?.body)?
        }
        "receive answer" if task["arrays"] == true => {
            let mut answers = client.calling(name).gather(json!(described).to_string()).await?;
            describe_arrays(&answers.next().await.context("an answer")??.result?)?
        }
        "receive result" => describe(client.call_typed(name, &described).await?),
        "receive answer" => {
            let procedure = Procedure::<[Value; 1], Value>::new(name.leak());
            let mut answers = procedure.calling(client).gather(&described).await?;
            describe(futures::StreamExt::next(&mut answers).await.context("an answer")??.result?)
        }
        other => bail!("cannot {other}"),
    })
}

/// A value that may have arrays.
#[derive(Serialize)]
#[serde(untagged)]
enum Made {
    Plain(Value),
    List(Vec<Self>),
    Fields(BTreeMap<String, Self>),
    Bool(Array<bool>),
    U8(Array<u8>),
    I16(Array<i16>),
    I32(Array<i32>),
    I64(Array<i64>),
    F32(Array<f32>),
    F64(Array<f64>),
}

fn make(described: Value) -> Made {
    if let Some(digits) = described["$int"].as_str() {
        return Made::Plain(digits.parse().expect("the test sends digits"));
    }

    match described["$array"].as_str() {
        Some("bool") => Made::Bool(make_array(&described, |[byte]| byte != 0)),
        Some("uint8") => Made::U8(make_array(&described, u8::from_le_bytes)),
        Some("int16") => Made::I16(make_array(&described, i16::from_le_bytes)),
        Some("int32") => Made::I32(make_array(&described, i32::from_le_bytes)),
        Some("int64") => Made::I64(make_array(&described, i64::from_le_bytes)),
        Some("float32") => Made::F32(make_array(&described, f32::from_le_bytes)),
        Some("float64") => Made::F64(make_array(&described, f64::from_le_bytes)),
        _ => match described {
            Value::Array(items) => Made::List(items.into_iter().map(make).collect()),
            Value::Object(fields) => Made::Fields(fields.into_iter().map(|(key, item)| (key, make(item))).collect()),
            scalar => Made::Plain(scalar),
        },
    }
}

fn make_array<T: Element, const N: usize>(described: &Value, element: fn([u8; N]) -> T) -> Array<T> {
    let hex = described["data"].as_str().expect("an array has data");
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("the data is hex");
    let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();

    let shape = Vec::<usize>::deserialize(&described["shape"]).expect("an array has a shape");
    Array::new(shape, bytes.as_chunks().0.iter().copied().map(element).collect()).expect("the shape fits")
}

/// An array of any element type, without loss.
#[derive(Deserialize)]
#[serde(untagged)]
enum Wide {
    Bools(Array<bool>),
    Integers(Array<i64>),
    Floats(Array<f64>),
}

/// Describes an array, or an object of arrays. An `Array` has its reader's element type, so the sender's is looked up.
fn describe_arrays(payload: &Bytes) -> Result<Value> {
    let Ok(parsed) = Payload::parse(payload) else {
        return Ok(describe_array(Wide::Floats(arrays::parse(payload)?), Dtype::F64));
    };
    let names: Value = serde_json::from_slice(parsed.json())?;
    let dtype = |name: &Value| parsed.tensors().find(|tensor| name == tensor.name()).map(|tensor| tensor.dtype());

    if let Some(dtype) = dtype(&names) {
        return Ok(describe_array(arrays::parse(payload)?, dtype));
    }
    let fields = arrays::parse::<BTreeMap<String, Wide>>(payload)?.into_iter();
    fields
        .map(|(key, array)| Ok((key.clone(), describe_array(array, dtype(&names[&key]).context("an array")?))))
        .collect()
}

fn describe_array(array: Wide, dtype: Dtype) -> Value {
    let (shape, bits): (_, Vec<u64>) = match &array {
        Wide::Bools(array) => (array.shape(), array.data().iter().copied().map(u64::from).collect()),
        Wide::Integers(array) => (array.shape(), array.data().iter().map(|integer| *integer as u64).collect()),
        Wide::Floats(array) if dtype == Dtype::F32 => {
            (array.shape(), array.data().iter().map(|float| (*float as f32).to_bits().into()).collect())
        }
        Wide::Floats(array) => (array.shape(), array.data().iter().map(|float| float.to_bits()).collect()),
    };

    let bytes = bits.into_iter().flat_map(|bits| bits.to_le_bytes().into_iter().take(dtype.size()));
    let data = bytes.map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let name = match dtype.name().split_at(1) {
        ("U", width) => format!("uint{width}"),
        ("I", width) => format!("int{width}"),
        ("F", width) => format!("float{width}"),
        _ => "bool".to_owned(),
    };
    json!({ "$array": name, "shape": shape, "data": data })
}

fn describe(value: Value) -> Value {
    if value.as_number().and_then(serde_json::Number::as_i128).is_some_and(|integer| integer.abs() > 1 << 53) {
        return json!({ "$int": value.to_string() });
    }
    match value {
        Value::Array(items) => items.into_iter().map(describe).collect(),
        Value::Object(fields) => fields.into_iter().map(|(key, item)| (key, describe(item))).collect(),
        scalar => scalar,
    }
}
