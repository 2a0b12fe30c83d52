// JSON that keeps large integers and bytes, and refuses what it would lose.

/** An integer with 16 digits or more, unless it is in a string. */
const MAY_HAVE_LARGE_INTEGER = /(^|[\s:,[])-?\d{16}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Like `JSON.parse`. An integer that a `number` cannot give back digit for digit becomes a `bigint`. */
export function parse(json: string): unknown {
  const value: unknown = JSON.parse(json);
  if (!MAY_HAVE_LARGE_INTEGER.test(json)) return value;

  // Only newer engines show a reviver the digits, so they pass as a string with a prefix that no sender can know.
  const prefix = `${Math.random()}${Math.random()}n`;
  const quoted = json.replace(STRING_OR_NUMBER, (token) =>
    /^-?\d{16,}$/.test(token) && String(Number(token)) !== token ? `"${prefix}${token}"` : token,
  );
  if (quoted.length === json.length) return value;

  return JSON.parse(quoted, (_, item: unknown) =>
    typeof item === 'string' && item.startsWith(prefix) ? BigInt(item.slice(prefix.length)) : item,
  );
}

/**
 * Like `JSON.stringify`. A `bigint` becomes an integer, and bytes become Base64.
 *
 * @throws TypeError, which names the field, if JSON would lose a part of the value.
 */
export function stringify(root: unknown): [json: string, hasBytes: boolean] {
  if (isPlain(root) && root !== undefined) return [JSON.stringify(root), false];

  let hasBytes = false;
  const write = (given: unknown, key: string, path: string): string | undefined => {
    if (given instanceof Uint8Array || given instanceof ArrayBuffer) {
      hasBytes = true;
      return `"${toBase64(new Uint8Array(given))}"`;
    }

    const { toJSON } = Object(given) as { toJSON?: unknown };
    const value: unknown = typeof toJSON === 'function' ? toJSON.call(given, key) : given;
    if (typeof value === 'bigint') return String(value);
    if (isLost(given instanceof Date ? given.getTime() : value)) throw formless(path, given);
    if (typeof value !== 'object' || isPlain(value)) return JSON.stringify(value);

    const part = (item: unknown, name: string): string | undefined => write(item, name, `${path}${name}: `);
    if (Array.isArray(value)) return `[${Array.from(value, (item, at) => part(item, `${at}`) ?? 'null').join()}]`;

    const fields = Object.entries(value as object).flatMap(([name, item]) => {
      const json = part(item, name);
      return json === undefined ? [] : `${JSON.stringify(name)}:${json}`;
    });
    return `{${fields.join()}}`;
  };

  const json = write(root, '', '');
  if (json === undefined) throw formless('', root);
  return [json, hasBytes];
}

/** Whether `JSON.stringify`, which is much faster, writes the value without a loss. */
function isPlain(value: unknown): boolean {
  if (typeof value === 'number') return Number.isFinite(value);
  if (typeof value !== 'object')
    return typeof value !== 'bigint' && typeof value !== 'function' && typeof value !== 'symbol';
  if (value === null || value instanceof String || value instanceof Number || value instanceof Boolean) return true;
  if (Array.isArray(value)) return value.every(isPlain);
  if (value instanceof Date) return Number.isFinite(value.getTime());
  if (Object.getPrototypeOf(value) !== Object.prototype) return false;

  for (const key in value) if (!isPlain((value as Record<string, unknown>)[key])) return false;
  return true;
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
