import type { SinewError } from '../errors.js';
import type { Entries } from './entries.js';
import type { LiveSnapshot } from './types.js';

/** @internal What an application sees of a view. A built-in `Map` would need a copy of all entries for each change. */
export class MapSnapshot<T> implements LiveSnapshot<T> {
  static {
    // It is an `instanceof Map`, on which `set`, `delete` and `clear` throw. With `extends`, code that bypasses the
    // methods, such as `structuredClone`, would take it for an empty map.
    Object.setPrototypeOf(this.prototype, Map.prototype);
  }

  readonly #entries: Entries<T>;

  constructor(
    entries: Entries<T>,
    readonly state: LiveSnapshot<T>['state'],
    readonly error?: SinewError,
  ) {
    this.#entries = entries;
  }

  get size(): number {
    return this.#entries.size;
  }

  get(key: string): T | undefined {
    return this.#entries.find(key)?.value;
  }

  has(key: string): boolean {
    return this.#entries.find(key) !== undefined;
  }

  keys(): MapIterator<string> {
    return this.#entries.walk(({ key }) => key);
  }

  values(): MapIterator<T> {
    return this.#entries.walk(({ value }) => value);
  }

  entries(): MapIterator<[string, T]> {
    return this.#entries.walk(({ key, value }): [string, T] => [key, value]);
  }

  [Symbol.iterator](): MapIterator<[string, T]> {
    return this.entries();
  }

  forEach(callback: (value: T, key: string, map: this) => void, thisArgument?: unknown): void {
    for (const [key, value] of this) callback.call(thisArgument, value, key, this);
  }

  /** What `console.log` prints in Node.js. */
  [Symbol.for('nodejs.util.inspect.custom')](): unknown {
    return Object.assign(new Map(this), { state: this.state, error: this.error });
  }
}
