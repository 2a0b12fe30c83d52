import { Opaque } from './core/opaque.js';
import { arrayCodec, ARRAYS, BYTES, LIKE_JSON, MAGIC, MARKS, type Packed, TEXT, toPayload } from './encode.js';
import { invalid, messageOf, SinewError } from './errors.js';
import { parse } from './json.js';
import { RELEASE_030 } from './wire/basic.js';
import { concat, detached, EMPTY, textAt, utf8, Writer } from './wire/bytes.js';
import { type Entry, readHeaders, writeHeader } from './wire/runs.js';

/** Headers to send. A key has 1 to 255 bytes. */
export type HeadersInit = HeaderRecord | HeadersLike;

type HeaderRecord = Readonly<Record<string, string | Uint8Array>>;

/** A `Headers` object, described without the types of the DOM. It turns its keys into lower case. */
interface HeadersLike {
  forEach(callback: (value: string, key: string) => void): void;

  // Only with `any` does `Headers` fit, while a program can still read a `HeadersInit` by key.
  // eslint-disable-next-line @typescript-eslint/no-explicit-any
  readonly [key: string]: any;
}

/** The header of the mark of a text, and that of the other marks. */
const TEXT_HEADER = 'Sinew-Text';
const KIND_HEADER = 'Sinew-Kind';

/** The property with which a received payload is passed on, also by another copy of the package. */
const PACKED = Symbol.for('sinew.packed');

const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const headerWriter = new Writer();

/** Received bytes, which can be read as they are, as text or as JSON. */
export abstract class Payload extends Opaque {
  /** The bytes, which may be a part of a larger `buffer`. */
  abstract get payload(): Uint8Array<ArrayBuffer>;

  /** The bytes as UTF-8 text. */
  get text(): string {
    return textAt(this.payload);
  }

  /**
   * The bytes, parsed as JSON. An integer that is too large for a `number` becomes a `bigint`. The type is not checked.
   *
   * @throws SyntaxError if the bytes are not JSON.
   */
  json<T = unknown>(): T {
    return parse(this.text) as T;
  }

  /** The same as {@link text}. */
  override toString(): string {
    return this.text;
  }
}

/** A payload with headers. */
export abstract class Envelope extends Payload {
  #headers: Readonly<Record<string, string>> | undefined;
  #json: Uint8Array<ArrayBuffer> | undefined;

  /** The bytes, which may be a part of a larger `buffer`. A value with arrays has those of its JSON. */
  get payload(): Uint8Array<ArrayBuffer> {
    const { received } = this;
    if (received[0] !== MAGIC || this.mark !== ARRAYS) return received;
    return (this.#json ??= detached(arrayCodec()?.toJson(received)[0] ?? received));
  }

  /** All headers in their order, with binary values and repeated keys. */
  get rawHeaders(): [string, Uint8Array][] {
    // The mark of arrays would be wrong for `payload`.
    return this.receivedHeaders.filter((header) => markIn([header]) !== ARRAYS);
  }

  /** The first value of each header, as text. */
  get headers(): Readonly<Record<string, string>> {
    if (!this.#headers) {
      const first = new Map<string, string>();
      for (const [key, value] of this.rawHeaders) {
        if (key !== TEXT_HEADER && key !== KIND_HEADER && !first.has(key)) first.set(key, textAt(value));
      }
      this.#headers = Object.fromEntries(first);
    }
    return this.#headers;
  }

  /**
   * The value that was sent: a string, bytes, or parsed JSON. The type is not checked.
   *
   * If the sender has not marked it, an empty payload is `undefined`, valid JSON is parsed, and other UTF-8 is a string.
   *
   * @throws SinewError if the JSON has an integer of more than 4,300 digits.
   */
  value<T = unknown>(): T {
    return decode(this.bytes, this.mark) as T;
  }

  /** @internal */
  get mark(): number {
    return markIn(this.receivedHeaders);
  }

  /** @internal */
  get [PACKED](): Packed {
    return [this.received, this.mark];
  }

  /** @internal */
  protected get bytes(): Uint8Array {
    return this.received;
  }

  /** @internal The payload as it has arrived. */
  protected abstract get received(): Uint8Array<ArrayBuffer>;

  /** @internal */
  protected abstract get receivedHeaders(): [string, Uint8Array][];
}

/** An argument, a result or an item of a call. */
export class Body extends Envelope {
  #bytes: Uint8Array;
  readonly #headers: Uint8Array;
  readonly #mark: number;

  /** @internal An item has its mark without a header. */
  constructor(bytes: Uint8Array, headers = EMPTY, mark = 0) {
    super();
    this.#bytes = bytes;
    this.#headers = headers;
    this.#mark = mark;
  }

  /** @internal */
  protected get received(): Uint8Array<ArrayBuffer> {
    return (this.#bytes = detached(this.bytes));
  }

  override get text(): string {
    return textAt(this.bytes[0] === MAGIC ? this.payload : this.bytes);
  }

  /** @internal */
  protected get receivedHeaders(): [string, Uint8Array][] {
    return readHeaders(this.#headers);
  }

  /** @internal */
  override get mark(): number {
    return this.#mark || (this.#headers.length && super.mark);
  }

  /** @internal */
  protected override get bytes(): Uint8Array {
    return this.#bytes;
  }
}

function markIn(headers: [string, Uint8Array][]): number {
  if (headers.some(([key]) => key === TEXT_HEADER)) return TEXT;

  const kind = headers.find(([key]) => key === KIND_HEADER);
  return kind ? Math.max(MARKS.indexOf(textAt(kind[1])), 0) : 0;
}

/** Reverses `pack`. */
function decode(bytes: Uint8Array, mark: number): unknown {
  if (mark === TEXT) return textAt(bytes);
  if (mark === BYTES) return detached(bytes);
  if (bytes.length === 0) return undefined;
  if (mark === ARRAYS && arrayCodec()) return arrayCodec()?.toLists(bytes);

  let text = textAt(bytes);
  try {
    if (text.includes('\ufffd')) text = strictDecoder.decode(bytes);
  } catch {
    return detached(bytes);
  }

  try {
    return LIKE_JSON.test(text) ? parse(text) : text;
  } catch (cause) {
    if (cause instanceof SyntaxError) return text;
    throw new SinewError('invalid-argument', `cannot read the payload: ${messageOf(cause)}`, {
      executed: 'yes',
      cause,
    });
  }
}

/** @internal A payload that was received keeps its mark. */
export function pack(value: unknown): Packed {
  try {
    return (value as Envelope | undefined)?.[PACKED] ?? toPayload(value, '$array.');
  } catch (error) {
    throw invalid(`cannot encode the payload: ${messageOf(error)}`, error);
  }
}

/** @internal For an id, a key or a header, which have no marks. */
export function encode(value: unknown): Uint8Array {
  return value === undefined ? EMPTY : withoutArrays(pack(value))[0];
}

function withoutArrays(packed: Packed): Packed {
  return (packed[1] === ARRAYS ? arrayCodec()?.toJson(packed[0]) : undefined) ?? packed;
}

interface Receiver {
  readonly features: bigint;
}

/** @internal A node of release 0.2.0 gets lists. Ask when the payload is sent, because the node may change until then. */
export function forNode(packed: Packed, node: Receiver | undefined): Packed {
  return packed[1] !== ARRAYS || (node && node.features & RELEASE_030) ? packed : withoutArrays(packed);
}

/** @internal Like `forNode`, for a payload that has its mark in its last header. */
export function entryForNode<T extends Omit<Entry, 'id'>>(entry: T, node: Receiver | undefined): T {
  if (entry.mark !== ARRAYS) return entry;

  const [payload, mark] = forNode([entry.payload, ARRAYS], node);
  if (mark === ARRAYS) return entry;

  const others = entry.headers.subarray(0, -(markHeaders[ARRAYS] ?? EMPTY).length);
  return { ...entry, payload, mark, headers: concat([others, markHeaders[mark] ?? EMPTY]) };
}

/** @internal `Headers` and `Map` have no entries that spreading or `Object.entries` would find. */
export function toRecord(headers: HeadersInit | undefined): HeaderRecord | undefined {
  const isIterable = headers && Symbol.iterator in headers;
  return isIterable ? Object.fromEntries(headers as Iterable<[string, string]>) : headers;
}

/** The encoded header of each mark. Many messages have no other. */
const markHeaders = MARKS.map((name, mark) => {
  if (mark)
    writeHeader(headerWriter, utf8(mark === TEXT ? TEXT_HEADER : KIND_HEADER), utf8(mark === TEXT ? '1' : name));
  return headerWriter.take();
});

/** @internal */
export function encodeHeaders(headers: HeadersInit | undefined, mark: number, limit: number): Uint8Array {
  const last = markHeaders[mark] ?? EMPTY;
  if (!headers) return last;

  const encoded = Object.entries(toRecord(headers) ?? {}).map(([key, value]) => [utf8(key), encode(value)] as const);
  let size = last.length;
  for (const [key, value] of encoded) {
    if (key.length < 1 || key.length > 255) throw invalid(`the key of a header has 1 to 255 bytes, not ${key.length}`);
    size += 3 + key.length + value.length;
  }
  checkSize('the block of headers', size, limit);

  for (const [key, value] of encoded) writeHeader(headerWriter, key, value);
  return headerWriter.bytes(last).take();
}

/** @internal */
export function encodeEntry(value: unknown, headers?: HeadersInit, id?: string | Uint8Array): Entry {
  // A message without a payload has no mark.
  const [payload, mark] = value === undefined ? [EMPTY, 0] : pack(value);
  const entry = { id: encode(id), headers: encodeHeaders(headers, mark, 32 << 10), payload, mark };
  checkSize('the id', entry.id.length, 255);
  return entry;
}

/** @internal */
export function checkSize(what: string, size: number, limit: number, advice = ''): void {
  if (size > limit) throw invalid(`${what} has ${size} bytes, and the limit is ${limit}${advice}`);
}
