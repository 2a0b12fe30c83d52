//! The payload with arrays, and its conversion to JSON.

use proptest::prelude::*;
use serde_json::Value;
use sinew_wire::Mark;
use sinew_wire::arrays::{ArrayError, Dtype, PREFIX, Payload, Scalar, head};

const ALONE: &[u8] = include_bytes!("stored/arrays-1/alone");
const FIELDS: &[u8] = include_bytes!("stored/arrays-1/fields");
const MASK: &[u8] = include_bytes!("stored/arrays-1/mask");

fn json_of(payload: &[u8]) -> Result<String, ArrayError> {
    Ok(String::from_utf8(Payload::parse(payload)?.to_json(1 << 20)?).expect("JSON is text"))
}

fn alone(dtype: Dtype, shape: &[usize], data: &[u8]) -> Vec<u8> {
    [&head(br#""$array.0""#, None, PREFIX, &[(dtype, shape)]).expect("is valid"), data].concat()
}

#[test]
fn the_stored_payloads_of_version_1_open() {
    assert_eq!(json_of(ALONE).unwrap(), "[[1.0,-2.5],[0.10000000149011612,0.0]]");
    assert_eq!(
        json_of(FIELDS).unwrap(),
        r#"{"png":"AQI=","ids":[-1,4611686018427387904],"seen":[[true,false,true],[[],[]]]}"#
    );
    assert_eq!(Payload::parse(FIELDS).unwrap().form(), Some(Mark::Base64));

    let mask = Payload::parse(MASK).unwrap().tensors().next().unwrap();
    assert_eq!((mask.name(), mask.shape().collect::<Vec<_>>()), ("$array7.0", vec![2]));
    assert!(mask.dtype().values(mask.data()).eq([1.5, f64::NEG_INFINITY].map(Scalar::Float)));
    assert_eq!(json_of(MASK), Err(ArrayError::NotFinite));

    assert_eq!(alone(Dtype::F32, &[2, 2], &ALONE[ALONE.len() - 16..]), ALONE);
}

#[test]
fn a_header_that_does_not_fit_its_payload_is_refused() {
    for len in 0..FIELDS.len() {
        assert!(Payload::parse(&FIELDS[..len]).is_err(), "{len} bytes");
    }
    assert!(Payload::parse(&[FIELDS, &[0]].concat()).is_err());

    for (right, wrong) in
        [("[2,2]", "[2,3]"), ("[0,16]", "[1,16]"), ("F32", "F64"), ("0\":{", "1\":{"), ("W\x01", "W\x02")]
    {
        let at = ALONE.windows(right.len()).position(|bytes| bytes == right.as_bytes()).unwrap();
        assert!(
            Payload::parse(&[&ALONE[..at], wrong.as_bytes(), &ALONE[at + right.len()..]].concat()).is_err(),
            "{wrong}"
        );
    }
}

#[test]
fn an_empty_array_cannot_make_huge_json() {
    assert_eq!(json_of(&alone(Dtype::U8, &[u32::MAX as usize, 0], &[])), Err(ArrayError::TooLarge { limit: 1 << 20 }));
    assert!(head(br#""$array.0""#, None, PREFIX, &[(Dtype::U8, &[1 << 16, 1 << 16, 0])]).is_err());
}

#[test]
fn a_writer_learns_that_its_names_are_ambiguous() {
    for json in [r#"["$array.0","$array.0"]"#, r#"["$array.0","$array.x"]"#, r#""\"$array.0\"""#, "1"] {
        assert_eq!(head(json.as_bytes(), None, PREFIX, &[(Dtype::U8, &[0])]), Err(ArrayError::Ambiguous), "{json}");
    }
}

#[test]
fn halves_are_widened_exactly() {
    let halves = [0x0001_u16, 0x0400, 0x3c00, 0x7bff, 0xc000].map(u16::to_le_bytes).concat();
    let json: Vec<f64> = serde_json::from_str(&json_of(&alone(Dtype::F16, &[5], &halves)).unwrap()).unwrap();
    assert_eq!(json, [1.0 / 16_777_216.0, 1.0 / 16_384.0, 1.0, 65_504.0, -2.0]);
}

fn flatten(value: &Value, elements: &mut Vec<i64>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| flatten(item, elements)),
        number => elements.extend(number.as_i64()),
    }
}

proptest! {
    #[test]
    fn lists_have_the_elements_in_order(shape in prop::collection::vec(0..4_usize, 0..5), first: i16) {
        let elements: Vec<i16> = (0..shape.iter().product::<usize>()).map(|at| first.wrapping_add(at as i16)).collect();
        let data: Vec<u8> = elements.iter().flat_map(|element| element.to_le_bytes()).collect();

        let mut found = Vec::new();
        flatten(&serde_json::from_str(&json_of(&alone(Dtype::I16, &shape, &data))?)?, &mut found);
        prop_assert!(found.into_iter().eq(elements.into_iter().map(i64::from)));
    }

    #[test]
    fn a_damaged_payload_is_refused_or_has_its_data_within_it(at in 0..FIELDS.len(), byte: u8) {
        let mut damaged = FIELDS.to_vec();
        damaged[at] = byte;
        if let Ok(payload) = Payload::parse(&damaged) {
            let last = payload.tensors().last().expect("a payload has an array");
            prop_assert_eq!(last.offset() + last.data().len(), damaged.len());
            prop_assert!(payload.to_json(1 << 20).is_ok());
        }
    }
}
