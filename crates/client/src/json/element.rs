//! The types that an array can hold.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sinew_wire::arrays::Dtype;

/// The element of an [`Array`](crate::arrays::Array): `bool`, `f32`, `f64`, or an integer of 8 to 64 bits.
pub trait Element: Raw + Copy + Serialize + DeserializeOwned {}

/// Cannot be named outside of this crate, which seals [`Element`].
pub trait Raw: Sized {
    const DTYPE: Dtype;

    fn write(elements: &[Self], out: &mut Vec<u8>);

    fn read(data: &[u8]) -> Vec<Self>;
}

impl Element for bool {}

impl Raw for bool {
    const DTYPE: Dtype = Dtype::Bool;

    fn write(elements: &[Self], out: &mut Vec<u8>) {
        out.extend(elements.iter().copied().map(u8::from));
    }

    fn read(data: &[u8]) -> Vec<Self> {
        data.iter().map(|byte| *byte != 0).collect()
    }
}

macro_rules! numbers {
    ($($number:ty => $dtype:ident),*) => {$(
        impl Element for $number {}

        impl Raw for $number {
            const DTYPE: Dtype = Dtype::$dtype;

            fn write(elements: &[Self], out: &mut Vec<u8>) {
                out.extend(elements.iter().flat_map(|element| element.to_le_bytes()));
            }

            fn read(data: &[u8]) -> Vec<Self> {
                data.as_chunks().0.iter().map(|bytes| Self::from_le_bytes(*bytes)).collect()
            }
        }
    )*};
}

numbers!(u8 => U8, i8 => I8, u16 => U16, i16 => I16, u32 => U32, i32 => I32, u64 => U64, i64 => I64, f32 => F32, f64 => F64);
