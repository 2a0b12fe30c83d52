//! A payload with arrays: never a panic; what passes is written and read back the same, and its JSON keeps to the limit.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sinew_wire::arrays::{ArrayError, Payload, head};

const LIMIT: usize = 1 << 16;

fuzz_target!(|bytes: &[u8]| {
    let Ok(payload) = Payload::parse(bytes) else { return };
    let json = payload.to_json(LIMIT);
    assert!(json.iter().all(|json| json.len() <= LIMIT));

    let shapes: Vec<Vec<usize>> = payload.tensors().map(|tensor| tensor.shape().collect()).collect();
    let arrays: Vec<_> = payload.tensors().zip(&shapes).map(|(tensor, shape)| (tensor.dtype(), &shape[..])).collect();
    match head(payload.json(), payload.form(), payload.prefix(), &arrays) {
        Ok(mut again) => {
            payload.tensors().for_each(|tensor| again.extend_from_slice(tensor.data()));
            assert_eq!(Payload::parse(&again).expect("was just written").to_json(LIMIT), json);
        }
        // A writer is stricter about the prefix than a reader.
        Err(error) => assert_eq!(error, ArrayError::Ambiguous),
    }
});
