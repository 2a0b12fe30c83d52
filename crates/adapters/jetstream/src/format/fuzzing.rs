//! Feeds any bytes to all that reads a client's input.

use std::time::Instant;

use sinew_wire::Headers;
use sinew_wire::stream::{CatalogStream, Start, StreamKind};

use super::consumer::ConsumerConfig;
use super::get::GetRequest;
use super::parcel::{Parcel, Parts};
use super::publish::Options;
use super::pull::{PullQueue, PullRequest};
use super::stream::StreamConfig;
use super::subject::{ConsumerName, Endpoint, parse_ack};
use super::{json, time};

/// Must not panic.
pub fn fuzz(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let _ = (Endpoint::parse(&text), ConsumerName::parse_ack(&text), parse_ack(input), time::parse(&text));
    let _ = GetRequest::parse(input, None);
    if let Ok(object) = json::object(input) {
        if let Ok(stream) = StreamConfig::parse(object.clone()) {
            stream.definition("s", false);
        }
        if let Ok(consumer) = ConsumerConfig::parse(object).and_then(|config| config.complete(&StreamConfig::default()))
        {
            consumer.definition(consumer.start().unwrap_or(Start::New));
        }
    }
    let _ = (Parts::default().add(input), Parcel::decode(&mut input.to_vec().into()));
    if let Ok(request) = PullRequest::parse(input) {
        let (mut queue, now) = (PullQueue::new(), Instant::now());
        queue.push((), request, now);
        queue.serve(input.len() as u64, now, |()| {}, &mut |(), _| {});
        let _ = (queue.ask(), queue.due());
    }
    let stream = CatalogStream {
        name: "s".to_owned(),
        id: 1,
        kind: StreamKind::Bucket,
        topics: Vec::new(),
        alias: None,
        allow_direct: true,
        no_ack: false,
        has_max_age: true,
        has_max_count: false,
    };
    let _ = Headers::decode(input).map(|headers| Options::parse("t", headers, &stream, "s"));
}
