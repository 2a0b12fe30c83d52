// The payload of a value with arrays, as docs/reference/values.md specifies it.

import { MAGIC, type Packed } from '../encode.js';
import { invalid } from '../errors.js';
import { parse } from '../json.js';
import { Reader, utf8, Writer } from '../wire/bytes.js';
import { ALL_DTYPES, DTYPES, fromBytes, toBytes } from './dtypes.js';
import { countOf, type Lister, lister, NdArray } from './ndarray.js';

/** The magic number and the version. */
const START = [MAGIC, 0x53, 0x4e, 0x57, 1];

/** The bytes before the JSON, and those of the table's length. */
const FIXED_BYTES = 20;

const FORMS = [0, 4, 5, 6];

/** One row of the table, in the only spelling that is allowed. */
const ROW = /[{,]"(\$array\d{0,20}\.)(\d+)":\{"dtype":"(\w+)","shape":\[([\d,]*)\],"data_offsets":\[\d+,\d+\]\}/gy;

/** @internal */
export interface Contents {
  readonly json: string;

  /** The mark that the JSON has for the bytes in it. */
  readonly form: number;

  /** The arrays by their placeholders. */
  readonly arrays: ReadonlyMap<string, NdArray>;
}

type Row = Pick<NdArray, 'dtype' | 'shape'>;

function sizeOf({ dtype, shape }: Row): number {
  return countOf(shape) * DTYPES[dtype][1];
}

function tableOf(rows: readonly Row[], prefix: string): string {
  let end = 0;
  const described = rows.map((row, index) => [
    `${prefix}${index}`,
    { dtype: DTYPES[row.dtype][0], shape: row.shape, data_offsets: [end, (end += sizeOf(row))] },
  ]);
  return JSON.stringify(Object.fromEntries(described));
}

/** Whether the prefix occurs only in the placeholders, and these in their order. */
function isUnambiguous(json: string, prefix: string, count: number): boolean {
  let at = -1;
  for (let index = 0; index < count; index++) {
    at = json.indexOf(prefix, at + 1);
    if (at < 1 || !json.startsWith(`"${prefix}${index}"`, at - 1) || json[at - 2] === '\\') return false;
  }
  return !json.includes(prefix, at + 1);
}

/** @internal */
export function join(json: string, form: number, given: readonly object[], prefix: string): Uint8Array | undefined {
  const arrays = given as readonly NdArray[];
  if (!isUnambiguous(json, prefix, arrays.length)) return undefined;

  const text = utf8(json);
  const unpadded = tableOf(arrays, prefix);
  const table = utf8(unpadded + ' '.repeat(-(FIXED_BYTES + text.length + unpadded.length) & 7));

  // The only copy of the elements. A call sends its payload bit by bit, while the program may fill its array again.
  const out = new Writer(arrays.reduce((sum, row) => sum + sizeOf(row), FIXED_BYTES + text.length + table.length));
  out
    .bytes(Uint8Array.of(...START, form, 0, 0))
    .u32(text.length)
    .bytes(text)
    .u64(table.length)
    .bytes(table);

  for (const array of arrays) {
    const bytes = toBytes(array.data, array.dtype);
    if (bytes.length !== sizeOf(array)) throw invalid('the buffer of an NdArray was transferred or resized');
    out.bytes(bytes);
  }
  return out.take();
}

/** @internal It checks the whole header before it makes an array. */
export function split(payload: Uint8Array): Contents {
  const check = (holds: boolean, what: string): void => {
    if (!holds) throw invalid(`the payload with arrays has ${what}`);
  };

  const from = new Reader(payload);
  check(from.left >= FIXED_BYTES && START.every((byte) => from.u8() === byte), 'an unknown format');
  const form = from.u8();
  check(FORMS.includes(form) && from.u16() === 0, 'an unknown form');

  const jsonLength = from.u32();
  check(jsonLength + 8 <= from.left, 'too few bytes for its JSON');
  const json = from.text(jsonLength);
  const tableLength = Number(from.u64());
  check(tableLength <= from.left, 'too few bytes for its table');
  const table = from.text(tableLength);

  let prefix = '';
  const rows = Array.from(table.matchAll(ROW), ([, start = '', , code, lengths]) => {
    const dtype = ALL_DTYPES.find((each) => DTYPES[each][0] === code);
    check(dtype !== undefined, 'an unknown type');
    prefix = start;
    return { dtype, shape: lengths ? lengths.split(',').map(Number) : [] } as Row;
  });
  check(rows.length > 0 && table === tableOf(rows, prefix).padEnd(table.length), 'an invalid table');
  check(rows.reduce((sum, row) => sum + sizeOf(row), 0) === from.left, 'a table that does not fit its data');
  check(isUnambiguous(json, prefix, rows.length), 'placeholders that do not fit its table');

  const arrays = rows.map((row, index): [string, NdArray] => [
    `${prefix}${index}`,
    new NdArray(fromBytes(from.bytes(sizeOf(row)), row.dtype), row.shape, row.dtype),
  ]);
  return { json, form, arrays: new Map(arrays) };
}

/** @internal Turns the placeholders that are left in a value into lists. It needs no stack for a deep value. */
export function withLists(value: unknown, arrays: ReadonlyMap<string, NdArray>, list: Lister): unknown {
  const root = { value };
  const pending: Record<string, unknown>[] = arrays.size > 0 ? [root] : [];
  for (let holder; (holder = pending.pop());) {
    for (const [key, item] of Object.entries(holder)) {
      const array = typeof item === 'string' && arrays.get(item);
      if (array) holder[key] = list(array);
      else if (typeof item === 'object' && item && !(item instanceof NdArray)) pending.push(item as typeof holder);
    }
  }
  return root.value;
}

/** @internal */
export function toLists(payload: Uint8Array): unknown {
  const { json, arrays } = split(payload);
  return withLists(parse(json), arrays, lister());
}

/** @internal */
export function toJson(payload: Uint8Array): Packed {
  const { json, form, arrays } = split(payload);
  const list = lister();

  const lists = json.replace(/"(\$array\d*\.\d+)"/g, (text, name: string) => {
    const array = arrays.get(name);
    return array ? write(list(array), array.dtype.startsWith('float')) : text;
  });
  return [utf8(lists), form];
}

/** A float keeps its point, so that Python reads a float. */
function write(item: unknown, isFloat: boolean): string {
  if (Array.isArray(item)) return `[${item.map((each) => write(each, isFloat)).join()}]`;

  const text = Object.is(item, -0) ? '-0' : String(item);
  if (isFloat && !Number.isFinite(item)) throw invalid(`an array has ${text}, which has no form in JSON`);
  return isFloat && !/[.e]/.test(text) ? `${text}.0` : text;
}
