import { EMPTY, utf8 } from './wire/bytes.js';

/** Learns of the values whose contents JSON has dropped. */
export interface Sender {
  sentAsEmpty(type: string): void;
}

/** Bytes stay bytes, a text becomes UTF-8, `undefined` is empty, and everything else becomes JSON. */
export function toBytes(value: unknown, sender?: Sender): Uint8Array {
  if (value instanceof Uint8Array) return value;
  if (typeof value === 'string') return utf8(value);
  if (value === undefined) return EMPTY;
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);

  // JSON would silently turn these into nothing, or into an empty object.
  const isOpaque = value instanceof Promise || value instanceof Map || value instanceof Set || value instanceof Blob;
  const json = isOpaque ? undefined : (JSON.stringify(value) as string | undefined);
  if (json === undefined) throw new TypeError(`${Object.prototype.toString.call(value)} has no form in JSON`);

  // A replacer is slow, so it runs only if the result has an empty object.
  if (json.includes('{}')) {
    JSON.stringify(value, (_, item: Typed | null | undefined) => {
      const type = item?.[Symbol.toStringTag] ?? item?.constructor?.name ?? 'Object';
      if (!/^(Object|Array|String|Number)$/.test(type) && JSON.stringify(item) === '{}') sender?.sentAsEmpty(type);
      return item;
    });
  }
  return utf8(json);
}

interface Typed {
  readonly [Symbol.toStringTag]?: string;
  readonly constructor?: { readonly name?: string };
}
