//! What the other end of an uplink may send. The fuzz target `uplink` runs the same function.

use std::time::Instant;

use bytes::Bytes;
use sinew_uplink::message::{Hello, Message, Welcome, decode};
use sinew_uplink::{Filters, Lane, Pipe, Received, Standing};

/// The time between two frames. A few of these steps make the pipe renew the offset between the clocks.
const STEP_MS: i64 = 15_000;
const TTL_MS: u64 = 200;

pub(crate) fn check(input: &[u8]) {
    let (bytes, now, mut pipe) = (Bytes::copy_from_slice(input), Instant::now(), Pipe::default());
    let _ = (decode::<Welcome>(&bytes), decode::<Message>(&bytes), String::from_utf8_lossy(input).parse::<Standing>());
    if let Ok((hello, _)) = decode::<Hello>(&bytes) {
        let _ = Filters::parse(&hello.send).map(|filters| filters.within(filters.iter().map(|filter| &filter.pattern)));
    }
    pipe.send(Lane::Topics, vec![0; 20_000].into());
    for (frame, step) in bytes.split(|byte| *byte == 0xFE).zip(0_i64..) {
        // A pipe that does not know the time ignores the readings of the other end's clock.
        pipe.clocks.now = Some(step * STEP_MS);
        while pipe.next_frame(now).is_some() {}

        if let Ok(Received::Message(message)) = pipe.receive(&bytes.slice_ref(frame), now)
            && let Ok((Message::TtlFrom(from_ms), _)) = decode::<Message>(&message)
        {
            let expiry = pipe.clocks.expiry(from_ms, TTL_MS).expect("the time is set");
            assert!(expiry <= step * STEP_MS + TTL_MS.cast_signed(), "no clock can prolong a time to live");
        }
    }
}
