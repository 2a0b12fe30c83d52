import { Feed } from '../core/feed.js';
import { type Difference, merge } from './table.js';
import type { ViewChange } from './types.js';

/** @internal The changes of a view that one loop has not read. It holds at most one change for each key. */
export class Changes<T> extends Feed<ViewChange<T>> {
  readonly #all: Set<Changes<T>>;
  readonly #unread = new Map<string, Difference<T>>();
  #isComplete: boolean;

  /** A new iterator for each change would pass over all the deleted ones again. */
  #cursor = this.#unread.entries();

  /** Whether the view is complete as far as the loop knows. */
  #seemsComplete: boolean;

  constructor(all: Set<Changes<T>>, isComplete: boolean) {
    super();
    this.#all = all.add(this);
    this.#isComplete = isComplete;
    this.#seemsComplete = isComplete;
  }

  add(differences: ReadonlyMap<string, Difference<T>>, isComplete: boolean): void {
    for (const [key, difference] of differences) merge(this.#unread, key, difference);
    this.#cursor = this.#unread.entries();
    this.#isComplete = isComplete;
    this.wake();
  }

  protected take(): ViewChange<T> | undefined {
    if (this.#seemsComplete && !this.#isComplete) {
      this.#seemsComplete = false;
      return { type: 'incomplete' };
    }

    for (const [key, { before, after }] of this.#cursor) {
      this.#unread.delete(key);
      if (after) return { type: before ? 'updated' : 'added', key, entry: after.entry };
      if (before) return { type: 'removed', key, entry: before.entry };
    }

    // This comes last, so that a copy that the loop keeps is complete as well.
    if (this.#seemsComplete || !this.#isComplete) return undefined;
    this.#seemsComplete = true;
    return { type: 'complete' };
  }

  protected release(): void {
    this.#all.delete(this);
  }
}
