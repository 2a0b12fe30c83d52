// JSON that keeps large integers and bytes, and refuses what it would lose.

/** The property of an `NdArray` of any copy of the package. */
const ND_ARRAY = Symbol.for('sinew.NdArray');

/** The most levels of arrays and objects in a value that is sent. Python reads as many. */
const MAX_DEPTH = 200;

/** The time to convert an integer grows faster than its length. Python has the same limit. */
const MAX_DIGITS = 4300;

/** An integer with 16 digits or more, unless it is in a string. */
const MAY_HAVE_LARGE_INTEGER = /(^|[\s:,[])-?\d{16}/;

/** A pattern for a whole string would overflow the engine's stack if the string has millions of escapes. */
const ESCAPE_QUOTE_OR_LONG_NUMBER = /\\.|"|[\d-][\d.eE+-]{15}[\d.eE+-]*/g;

/**
 * Like `JSON.parse`. An integer that a `number` cannot give back digit for digit becomes a `bigint`.
 *
 * @throws SyntaxError only if the text is not JSON, and RangeError, which names the field, if an integer is too long.
 */
export function parse(json: string): unknown {
  const value: unknown = JSON.parse(json);
  if (!MAY_HAVE_LARGE_INTEGER.test(json)) return value;

  // Only newer engines show a reviver the digits, so they pass as a string with a prefix that no sender can know.
  const prefix = `${Math.random()}${Math.random()}n`;
  let quoted = '';
  let copied = 0;
  let isInString = false;
  for (const { 0: token, index } of json.matchAll(ESCAPE_QUOTE_OR_LONG_NUMBER)) {
    if (token === '"') {
      isInString = !isInString;
    } else if (!isInString && /^-?\d+$/.test(token) && String(Number(token)) !== token) {
      quoted += `${json.slice(copied, index)}"${prefix}${token}"`;
      copied = index + token.length;
    }
  }
  return quoted ? withIntegers(JSON.parse(quoted + json.slice(copied)), prefix) : value;
}

/** Turns the strings with the prefix into integers. Unlike a reviver, it needs no stack for a deep value. */
function withIntegers(value: unknown, prefix: string): unknown {
  const root = { value };
  const pending: [holder: Record<string, unknown>, path: string][] = [[root, '']];

  for (let next; (next = pending.pop());) {
    const [holder, outerPath] = next;
    for (const key of Object.keys(holder)) {
      const item = holder[key];
      const path = holder === root ? '' : `${outerPath}${key}: `;
      if (typeof item === 'object' && item) pending.push([item as typeof holder, path]);
      if (typeof item === 'string' && item.startsWith(prefix)) {
        holder[key] = BigInt(checkDigits(item.slice(prefix.length), path));
      }
    }
  }
  return root.value;
}

/**
 * Like `JSON.stringify`. A `bigint` becomes an integer, and bytes become Base64.
 *
 * @param prefix - With it, each `NdArray` is returned, and written as the prefix and its index. Otherwise it becomes lists.
 * @throws TypeError or RangeError, which name the field, if JSON would lose a part of the value or it is past a limit.
 */
export function stringify(root: unknown, prefix?: string): [json: string, hasBytes: boolean, arrays?: object[]] {
  const firstTrail: unknown[] = [];
  if (isPlain(root, firstTrail) && root !== undefined) return [JSON.stringify(root), false];

  let hasBytes = false;
  const arrays: object[] = [];
  const isNdArray = (value: unknown): value is object => !!prefix && ND_ARRAY in Object(value);
  const write = (given: unknown, key: string, path: string, trail: unknown[], depth: number): string | undefined => {
    if (given instanceof Uint8Array || given instanceof ArrayBuffer) {
      hasBytes = true;
      return `"${toBase64(new Uint8Array(given))}"`;
    }

    const { toJSON } = Object(given) as { toJSON?: unknown };
    const value: unknown = typeof toJSON === 'function' && !isNdArray(given) ? toJSON.call(given, key) : given;
    if (isNdArray(value)) return `"${prefix ?? ''}${arrays.push(value) - 1}"`;
    if (typeof value === 'bigint') return checkDigits(String(value), path);
    if (isLost(given instanceof Date ? given.getTime() : value)) throw formless(path, given);
    if (typeof value !== 'object') return JSON.stringify(value);

    // What is on the trail is known not to be plain. Asking again at each level would take quadratic time.
    if (trail[depth] !== value) {
      trail = trail.slice(0, depth);
      if (isPlain(value, trail)) return JSON.stringify(value);
      if (trail[depth] !== value) throw new TypeError(`${brief(path)}a value that contains itself has no form in JSON`);
    }
    if (depth >= MAX_DEPTH) throw new RangeError(`${brief(path)}the value has more than ${MAX_DEPTH} levels`);

    // Unlike `join`, appending does not copy the inner text at each level.
    let json = '';
    const isArray = Array.isArray(value);
    for (const [name, item] of isArray ? value.entries() : Object.entries(value as object)) {
      const part = write(item, `${name}`, `${path}${name}: `, trail, depth + 1);
      if (isArray) json += `${json && ','}${part ?? 'null'}`;
      else if (part !== undefined) json += `${json && ','}${JSON.stringify(name)}:${part}`;
    }
    return isArray ? `[${json}]` : `{${json}}`;
  };

  const json = write(root, '', '', firstTrail, 0);
  if (json === undefined) throw formless('', root);
  return [json, hasBytes, arrays];
}

/**
 * Whether `JSON.stringify`, which is much faster, writes the value without a loss and within the limit.
 *
 * @param trail - The arrays and objects around the value. Those on the way to what is not plain are left on it.
 */
function isPlain(value: unknown, trail: unknown[]): boolean {
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object')
    return typeof value !== 'bigint' && typeof value !== 'function' && typeof value !== 'symbol';
  if (value === null || value instanceof String || value instanceof Number || value instanceof Boolean) return true;
  if (value instanceof Date) return Number.isFinite(value.getTime());
  if (trail.includes(value) || trail.push(value) > MAX_DEPTH) return false;

  if (Array.isArray(value)) {
    if (!value.every((item) => isPlain(item, trail))) return false;
  } else {
    if (Object.getPrototypeOf(value) !== Object.prototype) return false;
    for (const key in value) if (!isPlain((value as Record<string, unknown>)[key], trail)) return false;
  }
  trail.pop();
  return true;
}

function checkDigits(integer: string, path: string): string {
  if (integer.replace('-', '').length <= MAX_DIGITS) return integer;
  throw new RangeError(`${brief(path)}the integer has more than ${MAX_DIGITS} digits`);
}

/** The start of a long path is enough to find the field. */
function brief(path: string): string {
  return path.length > 200 ? `${path.slice(0, 200)}...: ` : path;
}

/** JSON has only `null` for NaN, and only the enumerable fields of an object. A `Map` or a `File` has none. */
function isLost(value: unknown): boolean {
  if (typeof value !== 'object') return typeof value === 'number' && !Number.isFinite(value);
  if (value instanceof Error || ArrayBuffer.isView(value)) return true;
  return (
    value !== null && !/^(Object|Array|String|Number|Boolean)$/.test(typeOf(value)) && Object.keys(value).length === 0
  );
}

function typeOf(value: object): string {
  const { [Symbol.toStringTag]: tag, constructor } = value as Typed;
  const name = tag ?? constructor?.name ?? '';
  return name === '' ? 'Object' : name;
}

function formless(path: string, value: unknown): TypeError {
  const what = typeof value === 'number' ? value : typeOf(Object(value) as object);
  return new TypeError(`${path}${value instanceof Date ? 'an invalid ' : ''}${what} has no form in JSON`);
}

function toBase64(bytes: Uint8Array): string {
  let binary = '';
  for (let at = 0; at < bytes.length; at += 8192) {
    binary += String.fromCharCode.apply(null, bytes.subarray(at, at + 8192) as unknown as number[]);
  }
  return btoa(binary);
}

interface Typed {
  readonly [Symbol.toStringTag]?: string;
  readonly constructor?: { readonly name?: string };
}
