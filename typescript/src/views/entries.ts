import { find, put, remove, type Tree, walk } from './tree.js';

/** @internal */
export interface Item<T> {
  readonly key: string;
  readonly value: T;

  /** Counts the keys that were added before this one. */
  readonly place: number;
}

/**
 * @internal The entries of a view at one moment. A change returns new entries, in logarithmic time. They are sorted by
 * key, or else in the order of a `Map`, in which a key keeps its place until it is removed.
 */
export class Entries<T> {
  private constructor(
    private readonly isSorted: boolean,
    private readonly byKey: Tree<string, Item<T>>,
    private readonly byPlace: Tree<number, Item<T>>,
    private readonly added: number,
    readonly size: number,
  ) {}

  static empty<T>(order: 'by key' | 'as added'): Entries<T> {
    return new Entries<T>(order === 'by key', undefined, undefined, 0, 0);
  }

  find(key: string): Item<T> | undefined {
    return find(this.byKey, key);
  }

  with(key: string, value: T): Entries<T> {
    const { isSorted, added, size } = this;
    const former = this.find(key);
    const item = { key, value, place: former?.place ?? added };

    const byPlace = isSorted ? undefined : put(this.byPlace, item.place, item);
    const growth = former ? 0 : 1;
    return new Entries(isSorted, put(this.byKey, key, item), byPlace, added + growth, size + growth);
  }

  without(key: string): Entries<T> {
    const { isSorted, byKey, byPlace, added, size } = this;
    const former = this.find(key);
    return former ? new Entries(isSorted, remove(byKey, key), remove(byPlace, former.place), added, size - 1) : this;
  }

  /** Yields `pick` of each item, in order. */
  walk<R>(pick: (item: Item<T>) => R): Generator<R, undefined> {
    return this.isSorted ? walk(this.byKey, pick) : walk(this.byPlace, pick);
  }
}
