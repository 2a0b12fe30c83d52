//! What the other end of an uplink may send. The fuzz target `uplink` runs the same function.

use std::time::Instant;

use bytes::Bytes;
use sinew_uplink::message::{Hello, Message, Welcome, decode};
use sinew_uplink::{Filters, Lane, Pipe, Received, Standing};

pub(crate) fn check(input: &[u8]) {
    let (bytes, now, mut pipe) = (Bytes::copy_from_slice(input), Instant::now(), Pipe::default());
    let _ = (decode::<Welcome>(&bytes), decode::<Message>(&bytes), String::from_utf8_lossy(input).parse::<Standing>());
    if let Ok((hello, _)) = decode::<Hello>(&bytes) {
        let _ = Filters::parse(&hello.send).map(|filters| filters.within(filters.iter().map(|filter| &filter.pattern)));
    }
    pipe.send(Lane::Topics, vec![0; 20_000].into());
    for frame in bytes.split(|byte| *byte == 0xFE) {
        while pipe.next_frame(now).is_some() {}
        if let Ok(Received::Message(message)) = pipe.receive(&bytes.slice_ref(frame), now) {
            let _ = decode::<Message>(&message);
        }
    }
}
