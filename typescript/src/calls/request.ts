import { attach, shareClass } from '../copies.js';
import { now } from '../core/alarms.js';
import { Feed } from '../core/feed.js';
import { AppError, messageOf } from '../errors.js';
import { Body, type HeadersInit } from '../payload.js';
import { EMPTY, textAt } from '../wire/bytes.js';
import { BAD_ARGUMENT, ITEMS_IN } from '../wire/calls.js';
import { peerId } from '../wire/peer.js';
import type { Incoming } from './incoming.js';
import { asItem } from './pipe.js';

/** A result with headers, which a handler may return. */
export class Reply {
  static {
    shareClass(this, 'Reply');
  }

  constructor(
    readonly body: unknown,
    readonly headers?: HeadersInit,
  ) {}
}

/** What a caller has sent. If it is not the JSON that the handler expects, the call fails with the code 400. */
class Argument extends Body {
  static {
    attach(this.prototype, 'argument', true);
  }

  override json<T = unknown>(): T {
    try {
      return super.json<T>();
    } catch (error) {
      throw badArgument(error);
    }
  }

  override value<T = unknown>(): T {
    try {
      return super.value<T>();
    } catch (error) {
      throw badArgument(error);
    }
  }
}

function badArgument(error: unknown): AppError {
  return error instanceof AppError ? error : new AppError(BAD_ARGUMENT, `invalid argument: ${messageOf(error)}`);
}

/** The stream of a caller. It ends normally only if it is complete. */
class CallerItems extends Feed<Body> {
  readonly #call: Incoming;
  #last: Uint8Array;
  #lastMark: number;

  constructor(call: Incoming, argument: Uint8Array, mark: number) {
    super();
    const update = (): void => {
      if (call.isComplete && this.isOpen) this.#last = call.rest(this.#last);
      if (call.isComplete || !call.isOpen)
        this.end(call.isComplete ? undefined : (call.error ?? new Error('the call has ended')));
      else this.wake();
    };

    this.#call = call;
    this.#last = argument;
    this.#lastMark = mark;
    call.onChange = update;
    call.widen();
    update();
  }

  protected take(): Body | undefined {
    let item = this.#call.take();
    if (!item) {
      item = asItem(this.#last, this.#lastMark);
      this.#last = EMPTY;
      this.#lastMark = 0;
    }
    return item && new Argument(item.bytes, EMPTY, item.mark);
  }

  protected release(): void {
    // The caller waits for credit until the handler returns.
  }
}

/** An incoming call, with its argument. */
export class Request extends Argument {
  readonly #call: Incoming;
  #items: CallerItems | undefined;

  /** @internal */
  constructor(call: Incoming, argument: Uint8Array) {
    super(argument, call.request.headers);
    this.#call = call;
  }

  /** The id of the calling client. */
  get caller(): string {
    return peerId(this.#call.request.caller);
  }

  /** The name of the caller's login, such as `acme:4711`, if it has one. Its node sets it, and no client can. */
  get login(): string | undefined {
    return textAt(this.#call.request.key) || undefined;
  }

  /** The milliseconds until the caller's deadline. It is `Infinity` for an endless stream. */
  get timeLeft(): number {
    return Math.max(this.#call.until - now(), 0);
  }

  /** It is aborted when nobody waits for the result any more. Pass it to `fetch` and other slow operations. */
  get signal(): AbortSignal {
    return this.#call.signal;
  }

  /** The stream that the caller sends. The argument of a plain call counts as a stream of one item. */
  get items(): AsyncIterableIterator<Body, undefined> {
    return (this.#items ??= new CallerItems(this.#call, super.bytes, this.mark));
  }

  /** @internal */
  protected override get bytes(): Uint8Array {
    if (this.#call.request.flags & ITEMS_IN) throw new AppError(BAD_ARGUMENT, 'this procedure takes no stream');
    return super.bytes;
  }
}
