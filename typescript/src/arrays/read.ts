import { attached } from '../copies.js';
import { ARRAYS, type Packed } from '../encode.js';
import { AppError, messageOf, SinewError } from '../errors.js';
import { parse } from '../json.js';
import { BAD_ARGUMENT } from '../wire/calls.js';
import type { Dtype } from './dtypes.js';
import { split, withLists } from './format.js';
import { type Lister, lister, NdArray, type Nested } from './ndarray.js';

/**
 * Where a value has arrays: the type of an array, or `'any'` for the type that was sent; a list with the places in each
 * item; or an object with the places in its fields, in which `'*'` stands for all other fields.
 */
export type Places = Dtype | 'any' | readonly [Places] | { readonly [field: string]: Places };

/** A message, an argument, a result, an item, a job or the entry of a key. */
interface Received {
  value(): unknown;
}

/**
 * Like `value()`, but with an {@link NdArray} at each of the places. It also takes lists there, and arrays of another type
 * whose elements fit. A field that is absent or `null` stays so, and the arrays at other places become lists.
 *
 * @throws SinewError, which names the field, if something else is at one of the places. A call then fails with the code 400.
 *
 * @example
 * ```ts
 * const scores = readArrays(await client.call('model.run', input, { raw: true }), 'float32');
 * const { depth } = readArrays<{ at: number; depth: NdArray<'float32'> }>(message, { depth: 'float32' });
 * ```
 */
export function readArrays<D extends Dtype>(received: Received, places: D): NdArray<D>;
export function readArrays(received: Received, places: 'any'): NdArray;
export function readArrays<T = unknown>(received: Received, places: Places): T;
export function readArrays(received: Received, places: Places): unknown {
  const packed = attached(received, 'packed') as Packed | undefined;
  if (!packed) {
    throw new SinewError('invalid-argument', 'readArrays takes what has a payload: call with the option raw: true');
  }

  try {
    const contents = packed[1] === ARRAYS ? split(packed[0]) : undefined;
    const unplaced = new Map(contents?.arrays);
    const list = lister();
    const value = place(contents ? parse(contents.json) : received.value(), places, '', unplaced, list);
    return withLists(value, unplaced, list);
  } catch (cause) {
    if (cause instanceof AppError) throw cause;
    if (attached(received, 'argument')) throw new AppError(BAD_ARGUMENT, `invalid argument: ${messageOf(cause)}`);
    throw new SinewError('invalid-argument', `cannot read the payload: ${messageOf(cause)}`, {
      executed: 'yes',
      cause,
    });
  }
}

/** Replaces the parts of a value that was just parsed, and removes their arrays from `unplaced`. */
function place(value: unknown, places: Places, path: string, unplaced: Map<string, NdArray>, list: Lister): unknown {
  if (path && value === null) return value;

  const array = typeof value === 'string' ? unplaced.get(value) : undefined;
  if (array) unplaced.delete(value as string);

  if (typeof places === 'string') {
    try {
      // A list of arrays is one array with a further dimension, as it is in JSON.
      const source = array ?? (withLists(value, unplaced, list) as Nested);
      return NdArray.from(source, places === 'any' ? undefined : places);
    } catch (cause) {
      throw new TypeError(`${path}${messageOf(cause)}`, { cause });
    }
  }

  const isList = Array.isArray(places);
  const holder = array ? list(array) : value;
  if (typeof holder !== 'object' || !holder || Array.isArray(holder) !== isList) {
    throw new TypeError(`${path}expected ${isList ? 'a list' : 'an object'}`);
  }

  const fields = places as Partial<Record<string, Places>>;
  for (const [key, item] of Object.entries(holder)) {
    const inner = fields[isList ? 0 : Object.hasOwn(fields, key) ? key : '*'];
    if (inner) (holder as Record<string, unknown>)[key] = place(item, inner, `${path}${key}: `, unplaced, list);
  }
  return holder;
}
