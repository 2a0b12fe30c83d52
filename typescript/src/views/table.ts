import { now } from '../core/alarms.js';
import type { ViewEvent } from '../wire/views.js';
import { find, first, put, remove, type Tree } from './tree.js';

const MAX_ENTRIES = 100_000;
const MAX_BYTES = 256 << 20;

/** @internal An entry with what its table knows about it. */
export interface Row<T> {
  readonly entry: T;

  /** Two rows of one key are equal if this is. */
  readonly version: string;
  readonly bytes: number;

  /** Whether the node has listed the entry since the view was last opened. */
  isConfirmed: boolean;

  /** When the entry is removed, or `Infinity`. Change it only with `removeAt`. */
  until: number;
}

/** @internal The former and the current row of a key, which are not equal. */
export interface Difference<T> {
  readonly before: Row<T> | undefined;
  readonly after: Row<T> | undefined;
}

/** @internal Adds a change of a key to the earlier ones. Changes that cancel each other leave nothing behind. */
export function merge<T>(all: Map<string, Difference<T>>, key: string, change: Difference<T>): void {
  const { before } = all.get(key) ?? change;
  const { after } = change;

  if (before?.version === after?.version) all.delete(key);
  else all.set(key, { before, after });
}

/** @internal The entries of a view. A table turns the node's events into differences, and has no timer of its own. */
export abstract class Table<T, R extends Row<T> = Row<T>> {
  /** What has changed since the view has last cleared this map. */
  readonly differences = new Map<string, Difference<T>>();

  protected readonly rows = new Map<string, R>();

  /** The size of the rows, and of what a subclass holds beside them. */
  protected bytes = 0;

  /** The keys that are to be removed, by their time. */
  #expiring: Tree<number, Set<string>>;

  /** No entry is due for removal before this time. */
  get due(): number {
    return first(this.#expiring)?.key ?? Infinity;
  }

  /** What the node has last said of its list. */
  isNodeComplete = false;

  get isComplete(): boolean {
    return this.isNodeComplete;
  }

  /** The limit that the table has exceeded, if any. */
  get excess(): string | undefined {
    if (this.rows.size > MAX_ENTRIES) return `${MAX_ENTRIES} entries`;
    return this.bytes > MAX_BYTES ? `${MAX_BYTES} bytes` : undefined;
  }

  /** Throws a `RangeError` if the event breaks the protocol. */
  abstract apply(event: ViewEvent): void;

  /** The node sends no more events. Its next events will be a new list, which has to confirm each entry. */
  interrupt(): void {
    this.isNodeComplete = false;
    for (const row of this.rows.values()) row.isConfirmed = false;
  }

  /** Removes the entries whose time is over. */
  expire(): void {
    const time = now();
    for (let next = first(this.#expiring); next && next.key <= time; next = first(this.#expiring)) {
      for (const key of next.value) this.set(key, undefined);
    }
  }

  /** Removes all entries, and notes that in the differences. */
  removeAll(): void {
    for (const key of this.rows.keys()) this.set(key, undefined);
  }

  /** Lets go of everything, when the view has ended. */
  clear(): void {
    this.rows.clear();
    this.differences.clear();
    this.#expiring = undefined;
  }

  protected set(key: string, after: R | undefined): void {
    const before = this.rows.get(key);

    if (before && before.version === after?.version) {
      // The entry stays the same object, so that a page need not render it again.
      before.isConfirmed = true;
      this.removeAt(key, before, after.until);
      return;
    }

    if (after) this.rows.set(key, after);
    else this.rows.delete(key);

    this.bytes += (after?.bytes ?? 0) - (before?.bytes ?? 0);
    this.#reschedule(key, before?.until, after?.until);
    merge(this.differences, key, { before, after });
  }

  protected removeAt(key: string, row: R, until: number): void {
    this.#reschedule(key, row.until, until);
    row.until = until;
  }

  #reschedule(key: string, from = Infinity, to = Infinity): void {
    if (from === to) return;

    const former = find(this.#expiring, from);
    former?.delete(key);
    if (former?.size === 0) this.#expiring = remove(this.#expiring, from);
    if (to < Infinity)
      this.#expiring = put(this.#expiring, to, (find(this.#expiring, to) ?? new Set<string>()).add(key));
  }
}
