import { nothing } from '../core/abort.js';
import type { Connection } from '../core/connection.js';
import type { Packed } from '../encode.js';
import { invalid, SinewError } from '../errors.js';
import { checkSize, pack } from '../payload.js';
import { EMPTY } from '../wire/bytes.js';
import { END } from '../wire/calls.js';
import { dismiss, iterate, type Pipe } from './pipe.js';
import type { Items } from './types.js';

/** Empty items cost no credit, so their number needs a limit of its own. */
const MAX_KEPT = 4096;

/** The stream that a caller sends. It keeps its first items, so that a call which was not executed can be repeated. */
export class Input {
  /** How many items the current attempt has sent in full. The end of the stream counts as one. */
  sent = 0;

  /** It is called after each of these. */
  onSent = nothing;

  /** It is called if the call has ended without sending an item that was taken from the source. */
  onLoss = nothing;

  readonly #items: ReturnType<typeof iterate>;
  readonly #connection: Connection;
  #kept: Promise<Packed | undefined>[] | undefined = [];
  #taken = 0;
  #isClosed = false;

  constructor(procedure: string, items: Items, connection: Connection) {
    if (typeof items !== 'object' || ArrayBuffer.isView(items) || items instanceof Blob) {
      throw invalid('the items are an iterable of payloads, and not one payload');
    }
    this.#items = iterate(items);
    this.#connection = connection;

    // An array still has its items afterwards.
    if (Array.isArray(items)) return;
    this.onLoss = () => {
      const loss = 'an item was taken from the source and not sent, because the call has ended';
      connection.warn(new SinewError('lagged', `${procedure}: ${loss}; send with open() to keep such items`));
    };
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
    this.sent = 0;

    while (pipe.isOpen) {
      let next = repeated.shift();
      if (!next) {
        next = this.#next();
        if (this.#kept?.push(next) === MAX_KEPT) this.forget();
      }

      const item = await next;
      if (!(await (item ? pipe.sendItem(item) : pipe.send(EMPTY, END)))) return;

      this.sent++;
      this.onSent();
      if (!item) return;
    }
  }

  /** @param hasReachedNobody - The call was not executed, so what it has sent is lost too. */
  close(hasReachedNobody?: boolean): void {
    if (this.#isClosed) return;
    this.#isClosed = true;

    dismiss(this.#items);
    if (this.#taken > (hasReachedNobody ? 0 : this.sent)) this.onLoss();
  }

  async #next(): Promise<Packed | undefined> {
    const { done, value } = await this.#items.next();
    if (done) return undefined;

    // A generator that is waiting cannot be stopped, and yields once more.
    if (this.#isClosed) {
      this.onLoss();
      return undefined;
    }

    const [item, mark] = packItem(value, this.#connection);
    this.#taken++;

    // The source may reuse its buffer for the next item.
    return [this.#kept ? new Uint8Array(item) : item, mark];
  }
}

export function packItem(value: unknown, connection: Connection): Packed {
  const packed = pack(value);
  checkSize('an item', packed[0].length, connection.config.maxCallBytes);
  return packed;
}
