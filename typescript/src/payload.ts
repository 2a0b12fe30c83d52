import { Opaque } from './core/opaque.js';
import { type Sender, toBytes } from './encode.js';
import { invalid, messageOf } from './errors.js';
import { detached, EMPTY, textAt, utf8, Writer } from './wire/bytes.js';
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

/** Marks a text that could be taken for JSON, such as "42". The Python package has the same rule. */
const TEXT_HEADER = 'Sinew-Text';
const LIKE_JSON = /^\s*(["[{\d-]|(true|false|null|NaN|Infinity)\s*$)|^$/;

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
   * The bytes, parsed as JSON. The type is not checked.
   *
   * @throws SyntaxError if the bytes are not JSON.
   */
  json<T = unknown>(): T {
    return JSON.parse(this.text) as T;
  }

  /** The same as {@link text}. */
  override toString(): string {
    return this.text;
  }
}

/** A payload with headers. */
export abstract class Envelope extends Payload {
  #headers: Readonly<Record<string, string>> | undefined;

  /** All headers in their order, with binary values and repeated keys. */
  abstract get rawHeaders(): [string, Uint8Array][];

  /** The first value of each header, as text. */
  get headers(): Readonly<Record<string, string>> {
    if (!this.#headers) {
      const first = new Map<string, string>();
      for (const [key, value] of this.rawHeaders) {
        if (key !== TEXT_HEADER && !first.has(key)) first.set(key, textAt(value));
      }
      this.#headers = Object.fromEntries(first);
    }
    return this.#headers;
  }
}

/** An argument, a result or an item of a call. */
export class Body extends Envelope {
  #bytes: Uint8Array;
  readonly #headers: Uint8Array;

  /** @internal */
  constructor(bytes: Uint8Array, headers = EMPTY) {
    super();
    this.#bytes = bytes;
    this.#headers = headers;
  }

  get payload(): Uint8Array<ArrayBuffer> {
    return (this.#bytes = detached(this.bytes));
  }

  override get text(): string {
    return textAt(this.bytes);
  }

  /**
   * The value that was sent, as far as the bytes tell: `undefined` if they are empty, JSON if they are valid JSON and
   * are not marked as text, a string if they are UTF-8, and otherwise the bytes. The type is not checked.
   */
  value<T = unknown>(): T {
    return decode(this.bytes, this.#headers) as T;
  }

  get rawHeaders(): [string, Uint8Array][] {
    return readHeaders(this.#headers);
  }

  /** @internal */
  protected get bytes(): Uint8Array {
    return this.#bytes;
  }
}

/** @internal Reverses `encode` and `markText`, as far as the bytes tell what was sent. */
export function decode(bytes: Uint8Array, headers: Uint8Array): unknown {
  if (headers.length > 0 && readHeaders(headers).some(([key]) => key === TEXT_HEADER)) return textAt(bytes);
  if (bytes.length === 0) return undefined;

  let text = textAt(bytes);
  try {
    if (text.includes('\ufffd')) text = strictDecoder.decode(bytes);
  } catch {
    return detached(bytes);
  }

  try {
    return LIKE_JSON.test(text) ? JSON.parse(text) : text;
  } catch {
    return text;
  }
}

/** @internal */
export function encode(value: unknown, sender?: Sender): Uint8Array {
  try {
    return value instanceof Payload ? value.payload : toBytes(value, sender);
  } catch (error) {
    throw invalid(`cannot encode the payload: ${messageOf(error)}`, error);
  }
}

/** @internal `Headers` and `Map` have no entries that spreading or `Object.entries` would find. */
export function toRecord(headers: HeadersInit | undefined): HeaderRecord | undefined {
  const isIterable = headers && Symbol.iterator in headers;
  return isIterable ? Object.fromEntries(headers as Iterable<[string, string]>) : headers;
}

/** @internal The headers for a value that a handler or a caller will read. */
export function markText(value: unknown, headers: HeadersInit | undefined): HeadersInit | undefined {
  return typeof value === 'string' && LIKE_JSON.test(value) ? { ...toRecord(headers), [TEXT_HEADER]: '1' } : headers;
}

/** @internal */
export function encodeHeaders(headers: HeadersInit | undefined, limit: number): Uint8Array {
  if (!headers) return EMPTY;

  const encoded = Object.entries(toRecord(headers) ?? {}).map(([key, value]) => [utf8(key), encode(value)] as const);
  let size = 0;
  for (const [key, value] of encoded) {
    if (key.length < 1 || key.length > 255) throw invalid(`the key of a header has 1 to 255 bytes, not ${key.length}`);
    size += 3 + key.length + value.length;
  }
  checkSize('the block of headers', size, limit);

  for (const [key, value] of encoded) writeHeader(headerWriter, key, value);
  return headerWriter.take();
}

/** @internal */
export function encodeEntry(sender: Sender, payload: unknown, headers?: HeadersInit, id?: string | Uint8Array): Entry {
  const entry = { id: encode(id), headers: encodeHeaders(headers, 32 << 10), payload: encode(payload, sender) };
  checkSize('the id', entry.id.length, 255);
  return entry;
}

/** @internal */
export function checkSize(what: string, size: number, limit: number): void {
  if (size > limit) throw invalid(`${what} has ${size} bytes, and the limit is ${limit}`);
}
