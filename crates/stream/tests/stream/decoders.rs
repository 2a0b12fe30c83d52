//! Feeds bytes to every decoder of streams. The fuzz target `stream` includes this file.

use sinew_stream::State;
use sinew_wire::stream::{Request, Response, decode};

pub(crate) fn exercise(input: &[u8]) {
    let _ = (decode::<Request>(input), decode::<Response>(input), State::restore(input));
    let mut state = State::default();
    if state.apply(1, 1, input).is_err() {
        return;
    }
    let mut restored = State::restore(&state.snapshot()).expect("a snapshot can be restored");
    for (batch, time) in [(2, 40_000), (3, 9_000_000)] {
        assert_eq!(state.apply(batch, time, input), restored.apply(batch, time, input));
        assert_eq!(state.snapshot(), restored.snapshot());
    }
}
