// Reads and writes little-endian integers and UTF-8, without an allocation for each field.

/** A 64-bit identifier: a `number` where that is exact, and otherwise a `bigint`. So `===` and `Map` work on it. */
export type Id = number | bigint;

export const EMPTY: Uint8Array = new Uint8Array(0);

const TWO_TO_32 = 2 ** 32;
const SLAB_BYTES = 32 << 10;

/** For shorter ASCII texts, a loop is faster than a call into the platform's encoder or decoder. */
const SHORT_TEXT = 24;

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * Appends to a buffer. It never changes the bytes that `take` has returned, because a WebSocket may keep them.
 * Offsets count from the first byte that has not been taken.
 */
export class Writer {
  #buffer = EMPTY;
  #start = 0;
  #end = 0;
  readonly #slab: number;

  constructor(slab = SLAB_BYTES) {
    this.#slab = slab;
  }

  get length(): number {
    return this.#end - this.#start;
  }

  u8(value: number): this {
    this.#reserve(1);
    this.#buffer[this.#end++] = value;
    return this;
  }

  u16(value: number): this {
    return this.u8(value).u8(value >>> 8);
  }

  u32(value: number): this {
    this.#reserve(4);
    this.setU32(this.length, value);
    this.#end += 4;
    return this;
  }

  u64(value: Id): this {
    return typeof value === 'number'
      ? this.u32(value >>> 0).u32(Math.floor(value / TWO_TO_32))
      : this.u32(Number(value & 0xffff_ffffn)).u32(Number(value >> 32n));
  }

  bytes(bytes: Uint8Array): this {
    const { length } = bytes;
    if (length > 0) {
      this.#reserve(length);
      this.#buffer.set(bytes, this.#end);
      this.#end += length;
    }
    return this;
  }

  /** Appends the text as UTF-8, without its length. */
  text(text: string): this {
    this.#reserve(text.length * 3);

    let done = 0;
    if (text.length <= SHORT_TEXT) {
      for (; done < text.length && text.charCodeAt(done) < 0x80; done++) {
        this.#buffer[this.#end + done] = text.charCodeAt(done);
      }
    }

    this.#end += done === text.length ? done : encoder.encodeInto(text, this.#buffer.subarray(this.#end)).written;
    return this;
  }

  /** Overwrites four bytes, such as a length that was not known when they were written. */
  setU32(offset: number, value: number): void {
    const buffer = this.#buffer;
    const at = this.#start + offset;
    buffer[at] = value;
    buffer[at + 1] = value >>> 8;
    buffer[at + 2] = value >>> 16;
    buffer[at + 3] = value >>> 24;
  }

  /** Returns what was written since the last call. */
  take(): Uint8Array {
    const taken = this.#buffer.subarray(this.#start, this.#end);
    this.#start = this.#end;

    // One large message must not leave a large buffer behind. The head of the next one needs no whole slab either.
    if (this.#buffer.length > 8 * SLAB_BYTES) {
      this.#buffer = new Uint8Array(1024);
      this.#start = this.#end = 0;
    }
    return taken;
  }

  #reserve(bytes: number): void {
    if (this.#end + bytes > this.#buffer.length) this.#grow(bytes);
  }

  #grow(bytes: number): void {
    const { length } = this;
    const grown = new Uint8Array(Math.max(this.#slab, 2 * length + bytes));
    grown.set(this.#buffer.subarray(this.#start, this.#end));
    this.#buffer = grown;
    this.#start = 0;
    this.#end = length;
  }
}

/** Reads a part of a buffer, and throws rather than read beyond that part. */
export class Reader {
  constructor(
    readonly buffer: Uint8Array,
    public at = 0,
    readonly end = buffer.length,
  ) {}

  get left(): number {
    return this.end - this.at;
  }

  /** Moves past some bytes, and returns the offset of the first. */
  skip(length: number): number {
    const { at } = this;
    if (length > this.end - at) throw new RangeError('a frame is shorter than its fields');
    this.at = at + length;
    return at;
  }

  u8(): number {
    return this.buffer[this.skip(1)] ?? 0;
  }

  u16(): number {
    return this.u8() | (this.u8() << 8);
  }

  u32(): number {
    return u32At(this.buffer, this.skip(4));
  }

  u64(): Id {
    const low = this.u32();
    const high = this.u32();
    return high < 2 ** 21 ? high * TWO_TO_32 + low : (BigInt(high) << 32n) | BigInt(low);
  }

  /** A view of the next bytes, which keeps the whole buffer alive. */
  bytes(length = this.left): Uint8Array {
    return length === 0 ? EMPTY : this.buffer.subarray(this.skip(length), this.at);
  }

  text(length: number): string {
    return textAt(this.buffer, this.skip(length), this.at);
  }
}

export function u32At(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8) | ((bytes[at + 2] ?? 0) << 16);
  return (low | ((bytes[at + 3] ?? 0) << 24)) >>> 0;
}

export function textAt(bytes: Uint8Array, start = 0, end = bytes.length): string {
  if (end - start <= SHORT_TEXT) {
    let text = '';
    let at = start;
    for (; at < end && (bytes[at] ?? 0) < 0x80; at++) text += String.fromCharCode(bytes[at] ?? 0);
    if (at === end) return text;
  }
  return decoder.decode(bytes.subarray(start, end));
}

const texts = new Writer();

/** Encodes a text that is about to be sent. Short results share a buffer, so copy one that is kept for long. */
export function utf8(text: string): Uint8Array {
  return text.length > SLAB_BYTES / 8 ? encoder.encode(text) : texts.text(text).take();
}

/** Copies a view that is much smaller than its buffer, which it would otherwise keep alive. */
export function detached(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  return bytes.length * 2 < bytes.buffer.byteLength ? bytes.slice() : (bytes as Uint8Array<ArrayBuffer>);
}

export function concat(parts: readonly Uint8Array[]): Uint8Array {
  const whole = new Writer(parts.reduce((sum, part) => sum + part.length, 0));
  for (const part of parts) whole.bytes(part);
  return whole.take();
}

/** Converts a sequence number or a revision, which must stay exact. */
export function exact(value: Id): number {
  if (typeof value === 'bigint') throw new RangeError(`the number ${value} is above 2^53`);
  return value;
}

export function randomBytes(length: number): Uint8Array {
  return crypto.getRandomValues(new Uint8Array(length));
}

/** A random identifier outside the ranges that nodes reserve, all of which are above 2^62. */
export function randomId(): bigint {
  return BigInt(new Reader(randomBytes(8)).u64()) >> 2n;
}
