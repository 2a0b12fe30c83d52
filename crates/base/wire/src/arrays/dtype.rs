//! The types of the elements of arrays.

/// The type of an array's elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are those of Rust's types")]
pub enum Dtype {
    Bool,
    U8,
    I8,
    U16,
    I16,
    U32,
    I32,
    U64,
    I64,
    F16,
    F32,
    F64,
}

/// An element of any type, without loss.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Scalar {
    /// A boolean.
    Bool(bool),
    /// An unsigned integer.
    Unsigned(u64),
    /// A signed integer.
    Signed(i64),
    /// A float.
    Float(f64),
}

impl Dtype {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Bool,
        Self::U8,
        Self::I8,
        Self::U16,
        Self::I16,
        Self::U32,
        Self::I32,
        Self::U64,
        Self::I64,
        Self::F16,
        Self::F32,
        Self::F64,
    ];

    /// Its name in safetensors.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bool => "BOOL",
            Self::U8 => "U8",
            Self::I8 => "I8",
            Self::U16 => "U16",
            Self::I16 => "I16",
            Self::U32 => "U32",
            Self::I32 => "I32",
            Self::U64 => "U64",
            Self::I64 => "I64",
            Self::F16 => "F16",
            Self::F32 => "F32",
            Self::F64 => "F64",
        }
    }

    /// The type with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|dtype| dtype.name() == name)
    }

    /// The bytes of one element.
    pub const fn size(self) -> usize {
        match self {
            Self::Bool | Self::U8 | Self::I8 => 1,
            Self::U16 | Self::I16 | Self::F16 => 2,
            Self::U32 | Self::I32 | Self::F32 => 4,
            Self::U64 | Self::I64 | Self::F64 => 8,
        }
    }

    /// The elements in the data of an array.
    pub fn values(self, data: &[u8]) -> impl Iterator<Item = Scalar> {
        data.chunks_exact(self.size()).map(move |element| {
            let mut bytes = [0; 8];
            bytes[..element.len()].copy_from_slice(element);
            self.scalar(u64::from_le_bytes(bytes))
        })
    }

    fn scalar(self, bits: u64) -> Scalar {
        match self {
            Self::Bool => Scalar::Bool(bits != 0),
            Self::U8 | Self::U16 | Self::U32 | Self::U64 => Scalar::Unsigned(bits),
            Self::I8 => Scalar::Signed((bits as i8).into()),
            Self::I16 => Scalar::Signed((bits as i16).into()),
            Self::I32 => Scalar::Signed((bits as i32).into()),
            Self::I64 => Scalar::Signed(bits as i64),
            Self::F16 => Scalar::Float(widen_half(bits as u16)),
            Self::F32 => Scalar::Float(f32::from_bits(bits as u32).into()),
            Self::F64 => Scalar::Float(f64::from_bits(bits)),
        }
    }
}

/// The value of a binary16 of IEEE 754. Stable Rust has no type for it.
fn widen_half(bits: u16) -> f64 {
    const LEAST: f64 = 1.0 / (1 << 24) as f64;

    let fraction = u64::from(bits & 0x3ff);
    let magnitude = match (bits >> 10) & 0x1f {
        0 => fraction as f64 * LEAST,
        0x1f if fraction == 0 => f64::INFINITY,
        0x1f => f64::NAN,
        exponent => ((0x400 + fraction) << (exponent - 1)) as f64 * LEAST,
    };
    if bits >> 15 == 0 { magnitude } else { -magnitude }
}
