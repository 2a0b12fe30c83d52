/// <reference lib="esnext.disposable" preserve="true" />

import { nothing, onAbort } from './abort.js';
import { Opaque } from './opaque.js';

/** The option of everything that waits. */
export interface Abortable {
  /** Ends the wait with the error `'cancelled'`. */
  readonly signal?: AbortSignal | undefined;
}

/** The option of everything that stays open. */
export interface Lifetime {
  /** Closes it, as `close()` does. */
  readonly signal?: AbortSignal | undefined;
}

/** Something that is closed by `close()`, or at the end of the block that has declared it with `await using`. */
export abstract class Resource extends Opaque implements AsyncDisposable {
  /** Closes it. This is safe at any moment and more than once, and never fails. */
  abstract close(): Promise<void>;

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

const DONE = { done: true, value: undefined } as const;

interface Waiter<T> {
  readonly take: () => T | undefined;
  readonly resolve: (result: IteratorResult<T, undefined>) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Items for a `for await` loop. Leaving the loop closes the feed. A feed holds a bounded amount, because it asks the
 * node for more only as the loop takes items.
 */
export abstract class Feed<T> extends Resource implements AsyncIterableIterator<T, undefined> {
  #waiters: Waiter<unknown>[] = [];
  #state: 'open' | 'ending' | 'closed' = 'open';
  #error: Error | undefined;
  #stopListening = nothing;
  readonly #take = (): T | undefined => this.take();

  /** Returns the next item, and waits if there is none. */
  next(): Promise<IteratorResult<T, undefined>> {
    return this.pull(this.#take);
  }

  /** Closes the feed. A `for await` loop calls this when it is left early. */
  async return(): Promise<IteratorResult<T, undefined>> {
    await this.close();
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** Ends the loop, and discards the items that it has not taken. This is safe at any moment, and never fails. */
  close(): Promise<void> {
    this.end();
    this.#state = 'closed';
    this.#error = undefined;
    this.#stopListening();
    this.wake();
    return Promise.resolve();
  }

  /** @internal Whether more items may arrive. */
  get isOpen(): boolean {
    return this.#state === 'open';
  }

  /** @internal Ends the loop after the items that are left, with an error if there is one. */
  end(error?: Error): void {
    if (!this.isOpen) return;
    this.#error = error;
    this.#state = 'ending';
    this.release();
    void Promise.resolve().then(() => {
      this.wake();
    });
  }

  /** @internal Serves the waiting loops, after items have arrived. */
  wake(): void {
    for (let waiter = this.#waiters[0]; waiter; waiter = this.#waiters[0]) {
      try {
        const result = this.#poll(waiter.take);
        if (!result) return;
        waiter.resolve(result);
      } catch (error) {
        waiter.reject(error);
      }
      this.#waiters.shift();
    }
  }

  /** @internal Removes and returns the next item, if there is one. */
  protected abstract take(): T | undefined;

  /** @internal Stops the source of the items. It is called once. */
  protected abstract release(): void;

  /** @internal */
  protected closeOn(signal: AbortSignal | undefined): void {
    if (signal?.aborted) void this.close();
    else this.#stopListening = onAbort(signal, () => void this.close());
  }

  /** @internal Another view of the same items. */
  protected view<U>(take: () => U | undefined): AsyncIterableIterator<U, undefined> {
    return {
      next: () => this.pull(take),
      return: () => this.close().then(() => DONE),
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  /** @internal */
  protected pull<U>(take: () => U | undefined): Promise<IteratorResult<U, undefined>> {
    try {
      const result = this.#waiters.length === 0 && this.#poll(take);
      if (result) return Promise.resolve(result);
    } catch (error) {
      return Promise.reject(error as Error);
    }
    return new Promise((resolve, reject) => this.#waiters.push({ take, resolve, reject } as Waiter<unknown>));
  }

  #poll<U>(take: () => U | undefined): IteratorResult<U, undefined> | undefined {
    const value = this.#state === 'closed' ? undefined : take();
    if (value !== undefined) return { done: false, value };
    if (this.isOpen) return undefined;

    const error = this.#error;
    this.#state = 'closed';
    this.#error = undefined;
    this.#stopListening();
    if (error) throw error;
    return DONE;
  }
}
