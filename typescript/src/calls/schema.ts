import { checkOptions } from '../check.js';
import { invalid } from '../errors.js';
import { checkSize, encode } from '../payload.js';
import { textAt } from '../wire/bytes.js';
import type { Schema } from './types.js';

const MAX_SCHEMA_BYTES = 60 << 10;

/** A schema with the keys of the protocol. */
export type WireSchema = { argument?: object; result?: object; input_item?: object; output_item?: object };

/** Checks the option `schema`, and returns a copy with the keys of the protocol. */
export function checkSchema(schema: Schema): unknown {
  checkOptions(schema, ['argument', 'result', 'inputItem', 'outputItem']);
  for (const [key, part] of Object.entries(schema as Record<string, unknown>)) {
    // A validator of a library has no JSON that a reader could use.
    const isPlain = part instanceof Object && Object.getPrototypeOf(part) === Object.prototype;
    if (part !== undefined && !isPlain) throw invalid(`schema.${key} is a JSON Schema, as a plain object`);
  }

  const { argument, result, inputItem, outputItem } = schema;
  const bytes = encode({ argument, result, input_item: inputItem, output_item: outputItem });
  checkSize('the schema', bytes.length, MAX_SCHEMA_BYTES);
  return JSON.parse(textAt(bytes));
}

/** Reverses `checkSchema`. */
export function readSchema({ argument, result, input_item: inputItem, output_item: outputItem }: WireSchema): Schema {
  return Object.fromEntries(Object.entries({ argument, result, inputItem, outputItem }).filter(([, part]) => part));
}
