// Turns values into payloads, as docs/reference/values.md specifies it.

import { attached } from './copies.js';
import { stringify } from './json.js';
import { EMPTY, randomId, utf8 } from './wire/bytes.js';

/** What a payload is, where its bytes alone are ambiguous. The index is its number in the flags of an item. */
export const MARKS = ['', 'text', 'bytes', 'json', 'base64', 'utf8', 'mixed', 'arrays'];
export const TEXT = 1;
export const BYTES = 2;
export const JSON_VALUE = 3;
const BASE64 = 4;
export const ARRAYS = 7;

/** The first byte of a payload with arrays. No text begins with it. */
export const MAGIC = 0x93;

/** Python takes a leading zero byte for the start of JSON in UTF-16. */
export const LIKE_JSON = /^\s*(["[{\d\0-]|(true|false|null|NaN|Infinity)\s*$)|^$/;

/** A payload and the number of its mark. */
export type Packed = readonly [bytes: Uint8Array, mark: number];

/** What `sinew/arrays` offers to all copies of the package, so its form stays the same in all versions. */
export interface ArrayCodec {
  /** Returns `undefined` if a text in the JSON has the prefix of the placeholders. */
  join(json: string, form: number, arrays: readonly object[], prefix: string): Uint8Array | undefined;
  toJson(payload: Uint8Array): Packed;
  toLists(payload: Uint8Array): unknown;
}

/** It is absent in a program that has not imported `sinew/arrays`. Such a program neither makes nor gets arrays. */
export function arrayCodec(): ArrayCodec | undefined {
  return attached(globalThis, 'arrays') as ArrayCodec | undefined;
}

/**
 * Bytes stay bytes, a text becomes UTF-8, `undefined` is empty, and everything else becomes JSON.
 *
 * @param prefix - That of the placeholders for arrays. Without it, arrays become lists.
 */
export function toPayload(value: unknown, prefix?: string): Packed {
  if (value instanceof Uint8Array) return [value, mayBeText(value) ? BYTES : 0];
  if (typeof value === 'string') {
    if ((value as { isWellFormed?(): boolean }).isWellFormed?.() === false) {
      throw new TypeError('the text has half of a surrogate pair, which has no form in UTF-8');
    }
    return [utf8(value), LIKE_JSON.test(value) ? TEXT : 0];
  }
  if (value === undefined) return [EMPTY, JSON_VALUE];
  if (value instanceof ArrayBuffer) return toPayload(new Uint8Array(value));
  if (ArrayBuffer.isView(value)) return toPayload(new Uint8Array(value.buffer, value.byteOffset, value.byteLength));

  const [json, hasBytes, arrays] = stringify(value, prefix);
  if (prefix && arrays?.length) {
    const joined = arrayCodec()?.join(json, hasBytes ? BASE64 : 0, arrays, prefix);
    return joined ? [joined, ARRAYS] : toPayload(value, arrayCodec() && `$array${randomId()}.`);
  }
  return [utf8(json), hasBytes ? BASE64 : json[0] === '"' || json === 'null' ? JSON_VALUE : 0];
}

/** In UTF-8, no byte of the form `10xxxxxx` follows an ASCII character. Binary data soon has such a pair. */
function mayBeText(bytes: Uint8Array): boolean {
  for (let at = 0; at < 32 && at < bytes.length; at++) {
    if ((bytes[at] ?? 0) >> 6 === 2 && (bytes[at - 1] ?? 0) < 128) return false;
  }
  return true;
}
