//! Feeds bytes to every decoder of streams. The fuzz target `stream` includes this file.

use sinew_stream::{FormatError, MemoryTables, State, Tables};
use sinew_wire::stream::{Request, Response, decode};

pub(crate) fn restore_whole(snapshot: &[u8]) -> Result<State, FormatError> {
    State::restore(snapshot, Box::new(MemoryTables::default()), &mut || {})
}

/// The state as a replica has it after a restart.
pub(crate) fn restarted(state: &State, has_switched: bool) -> State {
    let mut tables = MemoryTables::default();
    state.tables().scan(&[], &[0xFF], &mut |key, value| {
        tables.insert(key, value);
        true
    });
    let mut copy = State::restore(&state.snapshot(), Box::new(tables), &mut || {}).expect("a snapshot can be restored");
    if state.has_codes() {
        copy.switch_format(sinew_stream::CODES_FORMAT);
    } else if state.has_owners() {
        copy.switch_format(sinew_stream::OWNERS_FORMAT);
    } else if state.has_leases() {
        copy.switch_format(sinew_stream::LEASES_FORMAT);
    } else if state.has_jobs() {
        copy.switch_format(sinew_stream::JOBS_FORMAT);
    } else if state.has_rules() {
        copy.switch_format(if state.has_copies() { sinew_stream::COPIES_FORMAT } else { sinew_stream::RULES_FORMAT });
    }
    if has_switched { copy } else { restore_whole(&copy.whole_snapshot()).expect("a whole snapshot can be restored") }
}

pub(crate) fn exercise(input: &[u8]) {
    let _ = (decode::<Request>(input), decode::<Response>(input), restore_whole(input));
    for has_switched in [false, true] {
        let mut state = State::default();
        if has_switched {
            state.switch_format(sinew_stream::JOBS_FORMAT);
        }
        if state.apply(1, 1, input).is_err() {
            return;
        }
        let mut restored = restarted(&state, has_switched);
        for (batch, time) in [(2, 40_000), (3, 9_000_000)] {
            assert_eq!(state.apply(batch, time, input), restored.apply(batch, time, input));
            assert_eq!(state.whole_snapshot(), restored.whole_snapshot());
        }
    }
}
