import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import type { Link } from '../core/link.js';
import { SinewError } from '../errors.js';
import { EMPTY, utf8, Writer } from '../wire/bytes.js';
import { type CallFrame, END, ENDLESS, INITIAL_WINDOW, ITEMS_IN, ITEMS_OUT, MORE } from '../wire/calls.js';
import { type RequestFrame, Status, writeCallFrame } from '../wire/calls.js';
import { type Refusal, refusal } from '../wire/control.js';
import { DEFAULT_WINDOW, Pipe } from './pipe.js';

/** The application error for a result or an item above `maxCallBytes`. Callers read it as "executed". */
export const TOO_LARGE = 413;

/** When to try again after the node has sent more calls than the procedure accepts. */
const RETRY_AFTER = 100;

/** What a call needs from its procedure. */
export interface Host {
  readonly load: number;
  readonly health: number;

  /** The call has ended. This comes before its reply, which frees its slot at the node. */
  ended(call: Incoming): void;
}

/** A call as its provider sees it. */
export class Incoming extends Pipe {
  readonly isEndless: boolean;
  readonly until: number;

  /** Whether the caller has sent all its data. */
  isComplete: boolean;

  /** Whether the handler has been called, and whether it has not yet returned. */
  hasBegun = false;
  isRunning = false;

  /** Why the call has ended before its handler did. */
  error: SinewError | undefined;

  readonly #host: Host;
  readonly #limit: number;
  readonly #stopTimer: (() => void) | undefined;
  #aborter: AbortController | undefined;
  #extraCredit: number;

  constructor(
    connection: Connection,
    link: Link,
    readonly request: RequestFrame,
    host: Host,
  ) {
    const { flags, answers, deadlineMs, window } = request;
    const isEndless = answers === ENDLESS && (flags & (ITEMS_IN | ITEMS_OUT)) !== 0;
    const initial = isEndless ? Math.min(window, INITIAL_WINDOW) : INITIAL_WINDOW;
    const own = Math.max(initial, Math.min(window, DEFAULT_WINDOW));
    super(connection, link, request.call, 0, window, own);

    this.isEndless = isEndless;
    this.isComplete = !(flags & MORE);
    this.until = isEndless || deadlineMs === 0 ? Infinity : now() + deadlineMs;
    this.#host = host;
    this.#limit = connection.config.maxCallBytes;
    this.#extraCredit = this.isComplete ? 0 : own - initial;
    if (this.until === Infinity) return;

    this.#stopTimer = connection.alarms.at(this.until, () => {
      this.error = new SinewError('timed-out', 'the call has timed out');
      this.reply(Status.timedOut, +this.hasBegun, EMPTY);
    });
  }

  /** It is made only on demand, because that takes longer than the rest of a call. */
  get signal(): AbortSignal {
    this.#aborter ??= new AbortController();
    if (this.error) this.#aborter.abort(this.error);
    return this.#aborter.signal;
  }

  handle(frame: CallFrame): void {
    if (frame.type === 'Credit') {
      this.grant(frame.bytes);
    } else if (frame.type === 'Cancel') {
      this.abandon(new SinewError('cancelled', 'the caller has cancelled the call'));
    } else if (frame.type === 'Data' && !this.isComplete) {
      const hasItems = (this.request.flags & ITEMS_IN) !== 0;
      this.isComplete = (frame.flags & END) !== 0;

      if (this.receive(frame, hasItems)) {
        this.onChange();
      } else if (this.hasBegun) {
        const text = `an item is larger than the provider's maxCallBytes, ${this.#limit}`;
        this.error = new SinewError('invalid-argument', text);
        this.reply(Status.application, TOO_LARGE, utf8(text));
      } else {
        this.refuseSize();
      }
    }
  }

  /** Lets the caller fill the whole window, now that its data is being read. */
  widen(): void {
    this.allow(this.#extraCredit);
    this.#extraCredit = 0;
  }

  refuseSize(): void {
    this.refuse({ type: 'Limit', limit: 'max_call_bytes', allowed: this.#limit });
  }

  refuse(reason: Refusal): void {
    const body = new Writer(128);
    refusal.write(body, reason);
    this.reply(Status.refused, 0, body.take());
  }

  /** Ends the call because its procedure is no longer served. */
  withdraw(): void {
    this.error = new SinewError('closed', 'the procedure is not served any more');
    this.reply(this.hasBegun ? Status.unknown : Status.notSent, 0, utf8(this.error.message));
  }

  /** Ends a call for whose reply nobody waits. */
  abandon(error: SinewError): void {
    this.error = error;
    this.#end();
  }

  reply(status: number, code: number, body: Uint8Array, headers = EMPTY): void {
    if (!this.isOpen) return;
    this.#end();

    const { load, health } = this.#host;
    const retryAfterMs = status === Status.overloaded ? RETRY_AFTER : 0;
    const frame = { type: 'Reply', status, code, call: this.call, load, retryAfterMs, health, headers, body } as const;
    writeCallFrame(this.link.batch(), frame);
  }

  #end(): void {
    this.#stopTimer?.();
    this.close();
    this.#host.ended(this);
    if (this.error) this.#aborter?.abort(this.error);
  }
}
