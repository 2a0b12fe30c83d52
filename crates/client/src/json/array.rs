//! The array type, and its two forms for serde.

use std::fmt;

use serde::de::{self, DeserializeSeed, IntoDeserializer, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sinew_wire::arrays::{MAX_DIMENSIONS, Scalar};

use super::aside::{Offered, Received, Written};
use super::element::Element;

/// An array with a shape, and its elements row by row. It can be a whole value or a field.
///
/// The typed methods and `json` send its elements as raw bytes. It reads an array of any element type whose values fit,
/// and also nested JSON lists. With any other serializer it is nested lists.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Array<T> {
    shape: Vec<usize>,
    data: Vec<T>,
}

/// The shape of a new [`Array`] does not match its elements.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an array of {elements} elements cannot have the shape {shape:?}")]
pub struct ShapeError {
    shape: Vec<usize>,
    elements: usize,
}

impl<T: Element> Array<T> {
    /// An array of this shape. The empty shape has one element.
    ///
    /// # Errors
    /// The number of elements is not the product of the shape, or the shape has more than 32 dimensions.
    pub fn new(shape: impl Into<Vec<usize>>, data: Vec<T>) -> Result<Self, ShapeError> {
        let shape = shape.into();
        let elements = shape.iter().try_fold(1_usize, |product, length| product.checked_mul(*length));
        if elements != Some(data.len()) || shape.len() > MAX_DIMENSIONS {
            return Err(ShapeError { shape, elements: data.len() });
        }
        Ok(Self { shape, data })
    }

    /// The length of each dimension.
    pub fn shape(&self) -> &[usize] {
        &self.shape
    }

    /// The elements, row by row.
    pub fn data(&self) -> &[T] {
        &self.data
    }

    /// The elements, to change them.
    pub fn data_mut(&mut self) -> &mut [T] {
        &mut self.data
    }

    /// The shape and the elements, as `ndarray::ArrayD::from_shape_vec` takes them.
    pub fn into_parts(self) -> (Vec<usize>, Vec<T>) {
        (self.shape, self.data)
    }

    fn from_received<E: de::Error>(Received { dtype, shape, data }: Received) -> Result<Self, E> {
        if dtype == T::DTYPE {
            return Ok(Self { shape, data: T::read(&data) });
        }
        Ok(Self { shape, data: dtype.values(&data).map(element).collect::<Result<_, E>>()? })
    }
}

/// An array with one dimension.
impl<T: Element> From<Vec<T>> for Array<T> {
    fn from(data: Vec<T>) -> Self {
        Self { shape: vec![data.len()], data }
    }
}

/// Follows serde's rules for numbers in JSON.
fn element<T: Element, E: de::Error>(scalar: Scalar) -> Result<T, E> {
    match scalar {
        Scalar::Bool(value) => T::deserialize(value.into_deserializer()),
        Scalar::Unsigned(value) => T::deserialize(value.into_deserializer()),
        Scalar::Signed(value) => T::deserialize(value.into_deserializer()),
        Scalar::Float(value) => T::deserialize(value.into_deserializer()),
    }
}

impl<T: Element> Serialize for Array<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match Written::add(T::DTYPE, &self.shape, |out| T::write(&self.data, out)) {
            Some(name) => serializer.serialize_str(&name),
            None => Lists { shape: &self.shape, data: &self.data }.serialize(serializer),
        }
    }
}

struct Lists<'a, T> {
    shape: &'a [usize],
    data: &'a [T],
}

impl<T: Element> Serialize for Lists<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some((&rows, shape)) = self.shape.split_first() else { return self.data[0].serialize(serializer) };

        let row_len = self.data.len() / rows.max(1);
        serializer.collect_seq((0..rows).map(|row| Self { shape, data: &self.data[row * row_len..][..row_len] }))
    }
}

impl<'de, T: Element> Deserialize<'de> for Array<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut array = Self { shape: Vec::new(), data: Vec::new() };
        Level { array: &mut array, depth: 0, is_first: true }.deserialize(deserializer)?;
        Ok(array)
    }
}

/// Reads a list or an element at one depth. The first one at each depth gives the shape, which the others must have.
struct Level<'a, T> {
    array: &'a mut Array<T>,
    depth: usize,
    is_first: bool,
}

const RAGGED: &str = "the lists of an array differ in length or depth";

impl<T: Element> Level<'_, T> {
    fn push<E: de::Error>(self, scalar: Scalar) -> Result<(), E> {
        if self.depth != self.array.shape.len() {
            return Err(E::custom(RAGGED));
        }
        self.array.data.push(element(scalar)?);
        Ok(())
    }
}

impl<'de, T: Element> DeserializeSeed<'de> for Level<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de, T: Element> Visitor<'de> for Level<'_, T> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.push(Scalar::Bool(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.push(Scalar::Unsigned(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.push(Scalar::Signed(value))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        self.push(Scalar::Float(value))
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<(), E> {
        let received = if self.depth == 0 { Offered::take(name) } else { None };
        *self.array = Array::from_received(received.ok_or_else(|| E::invalid_type(Unexpected::Str(name), &self))?)?;
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { array, depth, is_first } = self;
        if depth == MAX_DIMENSIONS {
            return Err(de::Error::custom("an array has at most 32 dimensions"));
        }
        if is_first {
            array.shape.push(0);
        }

        let mut length = 0;
        while items.next_element_seed(Level { array, depth: depth + 1, is_first: is_first && length == 0 })?.is_some() {
            length += 1;
        }

        match array.shape.get_mut(depth) {
            Some(known) if is_first => *known = length,
            Some(known) if *known == length => {}
            _ => return Err(de::Error::custom(RAGGED)),
        }
        Ok(())
    }
}

#[cfg(feature = "schemars")]
impl<T: Element + schemars::JsonSchema> schemars::JsonSchema for Array<T> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        format!("Array_of_{}", T::schema_name()).into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let (element, inner) = (generator.subschema_for::<T>(), generator.subschema_for::<Self>());
        schemars::json_schema!({ "anyOf": [element, { "type": "array", "items": inner }] })
    }
}
