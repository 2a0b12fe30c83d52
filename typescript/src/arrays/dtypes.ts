// The types of elements, and their bytes. Typed arrays are little endian on every platform that has a browser.

/** The typed array that holds each type. A boolean is 0 or 1, and not all platforms have a `Float16Array`. */
export interface TypedArrayOf {
  bool: Uint8Array;
  uint8: Uint8Array;
  int8: Int8Array;
  uint16: Uint16Array;
  int16: Int16Array;
  uint32: Uint32Array;
  int32: Int32Array;
  uint64: BigUint64Array;
  int64: BigInt64Array;
  float16: Float32Array;
  float32: Float32Array;
  float64: Float64Array;
}

/** The type of an array's elements, under its name in NumPy. */
export type Dtype = keyof TypedArrayOf;

/** @internal */
export type Data = TypedArrayOf[Dtype];

interface DataClass {
  readonly name: string;
  new (length: number): Data;
  new (buffer: ArrayBuffer, offset: number, length: number): Data;
}

/** @internal Each type's name in safetensors, its size there, and its class. The first type of a class is its default. */
export const DTYPES: Readonly<Record<Dtype, readonly [code: string, size: number, Class: DataClass]>> = {
  uint8: ['U8', 1, Uint8Array],
  int8: ['I8', 1, Int8Array],
  uint16: ['U16', 2, Uint16Array],
  int16: ['I16', 2, Int16Array],
  uint32: ['U32', 4, Uint32Array],
  int32: ['I32', 4, Int32Array],
  uint64: ['U64', 8, BigUint64Array],
  int64: ['I64', 8, BigInt64Array],
  float32: ['F32', 4, Float32Array],
  float64: ['F64', 8, Float64Array],
  float16: ['F16', 2, Float32Array],
  bool: ['BOOL', 1, Uint8Array],
};

/** @internal */
export const ALL_DTYPES = Object.keys(DTYPES) as Dtype[];

/** @internal The elements as they are sent. */
export function toBytes(data: Data, dtype: Dtype): Uint8Array {
  let sent: ArrayBufferView = data;
  if (dtype === 'float16') sent = Uint16Array.from(data as Float32Array, toHalf);
  if (dtype === 'bool') sent = asBooleans(data as Uint8Array);
  return new Uint8Array(sent.buffer, sent.byteOffset, sent.byteLength);
}

/** @internal Reverses `toBytes`. It copies, unless the bytes are aligned and make up most of their buffer. */
export function fromBytes(sent: Uint8Array, dtype: Dtype): Data {
  const bytes = dtype === 'bool' ? asBooleans(sent) : sent;
  const [, size, Class] = DTYPES[dtype];
  const isUsable = bytes.byteOffset % size === 0 && bytes.length * 2 > bytes.buffer.byteLength;
  const { buffer, byteOffset, length } = (isUsable ? bytes : new Uint8Array(bytes)) as Uint8Array<ArrayBuffer>;
  if (dtype !== 'float16') return new Class(buffer, byteOffset, length / size);
  return Float32Array.from(new Uint16Array(buffer, byteOffset, length / size), fromHalf);
}

/** Each byte as 0 or 1. Most masks have no other bytes, and looking for one is much faster than a copy by element. */
function asBooleans(bytes: Uint8Array): Uint8Array {
  const { buffer, byteOffset, length } = bytes;
  const words = new DataView(buffer, byteOffset, length);

  let bits = 0;
  let at = 0;
  for (; at + 4 <= length; at += 4) bits |= words.getInt32(at, true);
  for (; at < length; at++) bits |= words.getUint8(at);
  return bits & 0xfefe_fefe ? bytes.map((byte) => +(byte > 0)) : bytes;
}

/** @internal The bits of the nearest float16. A tie goes to the even one. */
export function toHalf(number: number): number {
  if (Number.isNaN(number)) return 0x7e00;

  const size = Math.abs(number);
  const sign = number < 0 || Object.is(number, -0) ? 0x8000 : 0;
  if (size >= 65_520) return sign | 0x7c00;

  // A significand that is rounded up to 2,048 carries into the exponent.
  const exponent = Math.max(31 - Math.clz32(size * 2 ** 14), 0);
  const exact = size * 2 ** (24 - exponent);
  const significand = exact % 2 === 0.5 ? Math.floor(exact) : Math.round(exact);
  return sign | ((exponent << 10) + significand);
}

/** @internal */
export function fromHalf(bits: number): number {
  const exponent = (bits >> 10) & 31;
  const fraction = bits & 1023;
  const sign = bits >> 15 ? -1 : 1;
  if (exponent === 31) return fraction ? NaN : sign * Infinity;
  return sign * (exponent ? (1024 + fraction) * 2 ** (exponent - 25) : fraction * 2 ** -24);
}
