import { nothing, onAbort } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import type { Link } from '../core/link.js';
import { cancelled, LARGER_DATA, SinewError } from '../errors.js';
import { detached, EMPTY } from '../wire/bytes.js';
import { ACCEPTED, AGAIN, CALLER, type CallFrame, END, INITIAL_WINDOW, ITEMS_OUT } from '../wire/calls.js';
import { MAX_CHUNK, MORE, MOVABLE, type ReplyFrame, Status } from '../wire/calls.js';
import type { Input } from './input.js';
import { Pipe } from './pipe.js';
import type { Spec } from './spec.js';

/** The node enforces the deadline. If it does not answer, the client gives up this much later. */
const GRACE = 500;

/** After the event loop was blocked, timers run first. In this time, what has arrived meanwhile is read. */
const CATCH_UP = 20;

const NOBODY = new Uint8Array(32);

/** How an attempt has ended. `wasSent` says whether the request may have reached the node. */
export type End =
  ReplyFrame | { type: 'lost'; wasSent: boolean; cause: SinewError } | { type: 'failed'; error: unknown };

/** One attempt of a call. Creating it sends the request. */
export class Outgoing extends Pipe {
  /** Whether a provider has answered in part, so that the call cannot be repeated. */
  hasAnswered = false;

  /** The provider of the items, as the node has named it. */
  answeredBy: Uint8Array | undefined;

  readonly #connection: Connection;
  readonly #input: Input | undefined;
  readonly #onEnd: (end: End, call: Outgoing) => void;
  readonly #batch: number;
  readonly #stopTimer: () => void;
  #stopListening = nothing;
  #stopIdleTimer = nothing;

  constructor(
    connection: Connection,
    link: Link,
    call: number,
    readonly spec: Spec,
    window: number,
    input: Input | undefined,
    onEnd: (end: End, call: Outgoing) => void,
  ) {
    super(connection, link, call, CALLER, spec.isEndless ? Math.min(window, INITIAL_WINDOW) : INITIAL_WINDOW, window);
    this.#connection = connection;
    this.#input = input;
    this.#onEnd = onEnd;
    if (spec.window) this.mayWiden = false;

    const { body, until, signal, isEndless } = spec;
    const isLarge = body.length > MAX_CHUNK;
    this.write({
      type: 'Request',
      flags: spec.flags | (isLarge || input ? MORE : 0) | (isLarge && !isEndless ? MOVABLE : 0),
      strategy: spec.strategy,
      priority: spec.priority,
      call,
      target: spec.target,
      caller: NOBODY,
      deadlineMs: Math.max(Math.ceil(until - now()), 1),
      window,
      answers: spec.answers,
      name: spec.name,
      key: spec.key,
      headers: spec.headers,
      body: isLarge ? body.subarray(0, MAX_CHUNK) : body,
    });
    this.#batch = link.batches;

    this.#stopTimer = connection.alarms.at(until + GRACE, () => {
      this.#cancel(connection.timeoutError('maybe'));
    });
    if (signal) {
      this.#stopListening = onAbort(signal, () => {
        this.#cancel(cancelled(signal, 'maybe'));
      });
    }

    // An endless stream sends its data only to the provider that has accepted it.
    if (!isEndless) this.#sendData();
  }

  handle(frame: CallFrame): void {
    if (frame.type === 'Reply') {
      // Only a provider's own reply continues its data frames.
      const body = frame.status <= Status.application ? this.rest(frame.body) : frame.body;
      if (body.length > this.#connection.config.maxCallBytes) this.#tooLarge();
      else this.#end(body === frame.body ? frame : { ...frame, body });
    } else if (frame.type === 'Answering') {
      this.answeredBy = detached(frame.answeredBy);
    } else if (frame.type === 'Credit') {
      this.#input?.forget();
      this.grant(frame.bytes);
    } else if (frame.type === 'Data' && frame.flags === AGAIN) {
      // The node has another provider for the call, and keeps no copy of a large argument.
      this.restart(INITIAL_WINDOW);
      this.write({ type: 'Data', flags: AGAIN | CALLER, call: this.call, body: EMPTY });
      this.#sendData();
    } else if (frame.type === 'Data') {
      this.hasAnswered = true;
      this.#input?.forget();
      if (frame.flags === ACCEPTED) {
        this.#stopTimer();
        this.#sendData();
        this.onChange();
      } else if (this.receive(frame, (this.spec.flags & ITEMS_OUT) !== 0)) {
        this.onChange();
      } else {
        this.#tooLarge();
      }
    }
  }

  /** Counts the provider's silence from now on if the program waits for an item, and otherwise stops counting. */
  limitSilence(isWaiting: boolean): void {
    const { procedure, idleTimeout, isEndless } = this.spec;
    this.#stopIdleTimer();
    if (idleTimeout === Infinity || !isWaiting || !this.isOpen || (isEndless && !this.hasAnswered)) return;

    const { alarms } = this.#connection;
    this.#stopIdleTimer = alarms.after(idleTimeout, () => {
      this.#stopIdleTimer = alarms.after(CATCH_UP, () => {
        const text = `${procedure}: the provider has sent nothing for ${idleTimeout} ms`;
        this.#cancel(new SinewError('timed-out', text, { executed: 'maybe' }));
      });
    });
  }

  lose(cause: SinewError): void {
    this.#end({ type: 'lost', wasSent: this.link.batches !== this.#batch, cause });
  }

  #tooLarge(): void {
    const text = `${this.spec.procedure}: the result is larger than maxCallBytes, ${this.#connection.config.maxCallBytes}`;
    this.#cancel(new SinewError('invalid-argument', text + LARGER_DATA, { executed: 'yes' }));
  }

  #sendData(): void {
    const { body } = this.spec;
    if (body.length > MAX_CHUNK) void this.send(body.subarray(MAX_CHUNK), END);

    // Cancelling keeps the provider from taking a truncated stream for a complete one.
    this.#input?.sendTo(this).catch((error: unknown) => {
      this.#cancel(error);
    });
  }

  #cancel(error: unknown): void {
    if (!this.isOpen) return;
    this.write({ type: 'Cancel', call: this.call });
    this.#end({ type: 'failed', error });
  }

  #end(end: End): void {
    this.#stopTimer();
    this.#stopIdleTimer();
    this.#stopListening();
    this.close();
    this.#onEnd(end, this);
  }
}
