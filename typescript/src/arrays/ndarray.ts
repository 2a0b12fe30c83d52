import { shareClass } from '../copies.js';
import { invalid } from '../errors.js';
import { ALL_DTYPES, type Data, type Dtype, DTYPES, fromHalf, toHalf, type TypedArrayOf } from './dtypes.js';

const MAX_DIMENSIONS = 32;
const MAX_ELEMENTS = 2 ** 32 - 1;

/** An empty array of a few bytes can have a shape such as `[4e9, 0]`, whose lists would fill the memory. */
const MAX_LISTS = 1 << 23;

type Element = number | bigint | boolean;

/** An element, or lists of them to any depth. */
export type Nested = Element | readonly Nested[];

/**
 * An array of numbers or booleans with a shape. Send it alone or as a field, and receive it with `readArrays`.
 *
 * @example
 * ```ts
 * await client.publish('camera.depth', { at: Date.now(), depth: new NdArray(new Float32Array(480 * 640), [480, 640]) });
 * ```
 */
export class NdArray<D extends Dtype = Dtype> {
  static {
    shareClass(this, 'NdArray');
  }

  /** The elements, row by row (C order). They may be a part of a larger `buffer`. */
  readonly data: TypedArrayOf[D];

  /** The length of each dimension. */
  readonly shape: readonly number[];
  readonly dtype: D;

  /**
   * @param data - It is not copied.
   * @param shape - By default, there is one dimension.
   * @param dtype - By default that of `data`. Only `'bool'` and `'float16'` must be named.
   * @throws SinewError if the shape or the type does not fit the data.
   */
  constructor(data: TypedArrayOf[D], shape: readonly number[] = [data.length], dtype?: D) {
    // The tag also names an array of another realm. The pixels of a canvas are clamped.
    const name = ArrayBuffer.isView(data) ? data[Symbol.toStringTag].replace('Clamped', '') : typeof data;
    const fitting = ALL_DTYPES.find((each) => DTYPES[each][2].name === name && (dtype ?? each) === each);
    if (!fitting) throw invalid(`the data of an NdArray${dtype ? ` of ${dtype}` : ''} cannot be of the type ${name}`);
    if (countOf(shape) !== data.length) throw invalid(`the shape [${shape.join()}] has not ${data.length} elements`);

    this.data = data;
    this.shape = [...shape];
    this.dtype = fitting as D;
  }

  /**
   * Makes an array from nested lists, or converts an array to another type. Only floats are rounded.
   *
   * @param dtype - For lists, the default is `'bool'` for booleans, `'int64'` if there is a `bigint`, and else `'float64'`.
   * @throws SinewError if the lists differ in length, or an element does not fit the type.
   */
  static from<D extends Dtype = Dtype>(source: Nested | NdArray, dtype?: D): NdArray<D> {
    const isArray = source instanceof NdArray;
    if (isArray && (dtype ?? source.dtype) === source.dtype) return source as NdArray<D>;

    const [elements, shape] = isArray ? [elementsOf(source), source.shape] : flatten(source);
    const chosen = dtype ?? dtypeFor(elements);
    if (!ALL_DTYPES.includes(chosen)) throw invalid(`${chosen} is none of the types ${ALL_DTYPES.join(', ')}`);
    return new NdArray(convert(elements, chosen), shape, chosen) as NdArray<D>;
  }

  /**
   * The elements as nested lists. An integer is a `bigint` only if a `number` cannot give it back digit for digit.
   *
   * @throws SinewError if that takes more than 8 million lists.
   */
  toJSON(): Nested {
    return lister()(this);
  }
}

/** @internal The number of elements. It throws if the shape is beyond the limits. */
export function countOf(shape: readonly number[]): number {
  const isValid = shape.length <= MAX_DIMENSIONS && shape.every((length) => Number.isInteger(length) && length >= 0);
  if (!isValid || shape.reduce((count, length) => count * (length || 1), 1) > MAX_ELEMENTS) {
    throw invalid(`a shape has up to ${MAX_DIMENSIONS} whole numbers, whose product is at most ${MAX_ELEMENTS}`);
  }
  return shape.reduce((count, length) => count * length, 1);
}

/** @internal */
export type Lister = (array: NdArray) => Nested;

/** @internal Turns the arrays of one value into lists, of which it makes a limited number. */
export function lister(): Lister {
  let lists = 0;

  return (array) => {
    const { shape } = array;
    for (let depth = 0; depth < shape.length; depth++) lists += countOf(shape.slice(0, depth));
    if (lists > MAX_LISTS) throw invalid(`the arrays would take more than ${MAX_LISTS} lists`);

    const elements = elementsOf(array);
    let at = 0;
    const build = (depth: number): unknown => {
      const length = shape[depth];
      if (length === undefined) return elements[at++];
      if (depth === shape.length - 1) return elements.slice(at, (at += length));
      return Array.from({ length }, () => build(depth + 1));
    };
    return build(0) as Nested;
  };
}

function elementsOf({ data, dtype }: NdArray): Element[] {
  const elements = Array.from<number | bigint>(data);
  if (dtype === 'bool') return elements.map(Boolean);
  if (!dtype.endsWith('int64')) return elements;
  return elements.map((integer) => (String(Number(integer)) === String(integer) ? Number(integer) : integer));
}

function flatten(root: unknown): [elements: unknown[], shape: number[]] {
  const shape: number[] = [];
  for (let first = root; Array.isArray(first) && shape.length <= MAX_DIMENSIONS; first = first[0] as unknown) {
    shape.push(first.length);
  }
  countOf(shape);

  let level = [root];
  for (const length of shape) {
    if (!level.every((list) => Array.isArray(list) && list.length === length)) {
      throw invalid('the lists of an array must all have the same length');
    }
    level = (level as unknown[][]).flat();
  }
  return [level, shape];
}

function dtypeFor(elements: readonly unknown[]): Dtype {
  if (typeof elements[0] === 'boolean') return 'bool';
  if (!elements.some((element) => typeof element === 'bigint')) return 'float64';
  return elements.some((element) => (element as bigint) >= 2n ** 63n) ? 'uint64' : 'int64';
}

function convert(elements: readonly unknown[], dtype: Dtype): Data {
  const data = new DTYPES[dtype][2](elements.length);
  const isFloat = dtype.startsWith('float');
  const isWide = dtype.endsWith('int64');

  for (let at = 0; at < elements.length; at++) {
    const element = elements[at];
    const isNumber = typeof element === 'number' || typeof element === 'bigint';
    const isOfKind = dtype === 'bool' ? typeof element === 'boolean' : isNumber;
    const number = isOfKind ? Number(element) : NaN;

    // The digits of a large `number` are those that were sent, but its exact value is not.
    const isLarge = isWide && isOfKind && Number.isInteger(number) && Math.abs(number) < 1e21;
    const wanted = isLarge ? BigInt(String(element)) : dtype === 'float16' ? fromHalf(toHalf(number)) : number;
    if (isLarge || !isWide) data[at] = wanted;

    const fits = isFloat ? Number.isFinite(data[at]) === Number.isFinite(number) : data[at] === wanted;
    if (isOfKind && fits) continue;
    throw invalid(`element ${at} does not fit ${dtype}: ${isOfKind ? number : typeof element}`);
  }
  return data;
}
