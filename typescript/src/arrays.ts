/**
 * Arrays of numbers with a type and a shape, as in NumPy. They travel as raw bytes.
 *
 * A client that connects after this module was imported asks its node for arrays. Other clients get lists in JSON.
 *
 * @packageDocumentation
 */

import { join, toJson, toLists } from './arrays/format.js';
import { attach } from './copies.js';
import { type ArrayCodec, arrayCodec } from './encode.js';

export type { Dtype, TypedArrayOf } from './arrays/dtypes.js';
export { NdArray, type Nested } from './arrays/ndarray.js';
export { type Places, readArrays } from './arrays/read.js';

if (!arrayCodec()) attach(globalThis, 'arrays', { join, toJson, toLists } satisfies ArrayCodec);
