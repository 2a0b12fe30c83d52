import type { Connection } from '../core/connection.js';
import type { Packed } from '../encode.js';
import { invalid } from '../errors.js';
import { checkSize, pack } from '../payload.js';
import { EMPTY } from '../wire/bytes.js';
import { END } from '../wire/calls.js';
import { dismiss, iterate, type Pipe } from './pipe.js';
import type { Items } from './types.js';

/** Empty items cost no credit, so their number needs a limit of its own. */
const MAX_KEPT = 4096;

/** The stream that a caller sends. It keeps its first items, so that a call which was not executed can be repeated. */
export class Input {
  readonly #items: ReturnType<typeof iterate>;
  readonly #connection: Connection;
  #kept: Promise<Packed | undefined>[] | undefined = [];

  constructor(items: Items, connection: Connection) {
    if (typeof items !== 'object' || ArrayBuffer.isView(items) || items instanceof Blob) {
      throw invalid('the items are an iterable of payloads, and not one payload');
    }
    this.#items = iterate(items);
    this.#connection = connection;
  }

  get isRepeatable(): boolean {
    return this.#kept !== undefined;
  }

  /** A provider has the call. Until then, the initial credit bounds what is kept. */
  forget(): void {
    this.#kept = undefined;
  }

  /** Sends all items. It fails with the error of their source, unless the call has ended. */
  async sendTo(pipe: Pipe): Promise<void> {
    const repeated = [...(this.#kept ?? [])];
    while (pipe.isOpen) {
      let next = repeated.shift();
      if (!next) {
        next = this.#next();
        if (this.#kept?.push(next) === MAX_KEPT) this.forget();
      }

      const item = await next;
      await (item ? pipe.sendItem(item) : pipe.send(EMPTY, END));
      if (!item) return;
    }
  }

  close(): void {
    dismiss(this.#items);
  }

  async #next(): Promise<Packed | undefined> {
    const { done, value } = await this.#items.next();
    if (done) return undefined;

    const [item, mark] = pack(value);
    checkSize('an item', item.length, this.#connection.config.maxCallBytes);

    // The source may reuse its buffer for the next item.
    return [this.#kept ? new Uint8Array(item) : item, mark];
  }
}
