// The unanswered writes of a client, and the rules for sending them again.
//
// Each write names the unanswered one before it, so the log executes them in order and once each. After a failure the
// client waits for all outstanding responses, sends the oldest write alone, and sends the rest once that is answered.

import { nothing } from '../core/abort.js';
import { type Cancel, now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import type { Welcome } from '../core/dial.js';
import type { Link } from '../core/link.js';
import { Queue } from '../core/queue.js';
import type { SinewError } from '../errors.js';
import { type Operation, type Response, writeRequest } from '../wire/streams.js';
import { backoff, NO_ANSWER, rejected, unknownOutcome } from './errors.js';

/** The request id of a write is this plus its number. */
export const WRITE_ID = 2 ** 52;

/** The log remembers this many results for each client. */
const MAX_OPEN = 1024;

/** With this much in unanswered writes, publishing waits. */
const MAX_BYTES = 4 << 20;

/** With this many writes in flight, the last one is held back until the next response, so that it can grow. */
const BUSY = 16;

/** Half of the time for which the log remembers a client. A much later copy could be executed again. */
const GIVE_UP = 30 * 60_000;

const TICK = 100;

function deferred<T>(): { promise: Promise<T>; resolve: (value: T) => void; reject: (error: unknown) => void } {
  let resolve: (value: T) => void = nothing;
  let reject: (error: unknown) => void = nothing;
  const promise = new Promise<T>((...settlers) => ([resolve, reject] = settlers));
  promise.catch(nothing);
  return { promise, resolve, reject };
}

export class Write {
  readonly created = now();

  /** The monotonic clock may stop while the computer sleeps. */
  readonly createdAt = Date.now();
  readonly entries: Uint8Array[] = [];
  bytes = 0;
  isInFlight = false;

  /** Whether a copy was sent and never answered. */
  isUncertain = false;

  /** Whether the application has been told that the outcome is unknown. The write goes on even then. */
  isOverdue = false;

  /** The result within the client's timeout, and the result however late it comes. */
  readonly timely = deferred<Response>();
  readonly final = deferred<Response>();

  constructor(
    readonly number: number,
    public operation: Operation,
    readonly check: (welcome: Welcome) => Uint8Array[] | undefined,
  ) {}

  /** Whether it ends deliveries, so that losing it would repeat a job or cost it an attempt. */
  get settles(): boolean {
    const { operation } = this;
    return 'verdict' in operation ? operation.verdict.type !== 'Progress' : ['Return', 'Undo'].includes(operation.type);
  }
}

export class Writes {
  readonly #connection: Connection;
  readonly #onTrouble: () => void;
  readonly #open = new Map<number, Write>();
  #unsent = new Queue<Write>();
  #last = 0;
  #bytes = 0;
  #inFlight = 0;

  /** The last write, as long as it is unsent and more can be added to it. */
  #growing: Write | undefined;

  /** The failed rounds since the last final response, and why the last of them has failed. */
  #failures = 0;
  #problem: string | undefined;
  #pause: 'none' | 'waiting' | 'over' = 'none';
  #stopPause = nothing;
  #stopTicking: Cancel | undefined;

  /** @param onTrouble - It is called when the node cannot execute a write for now, or takes long. */
  constructor(connection: Connection, onTrouble: () => void) {
    this.#connection = connection;
    this.#onTrouble = onTrouble;
  }

  get last(): number {
    return this.#last;
  }

  /** The number of the oldest unanswered write, or of the next write if there is none. */
  get oldest(): number {
    return this.#open.keys().next().value ?? this.#last + 1;
  }

  /** Whether the application has a result for every write. */
  get isSettled(): boolean {
    for (const write of this.#open.values()) if (!write.isOverdue) return false;
    return true;
  }

  get hasRoom(): boolean {
    return this.#open.size < MAX_OPEN && this.#bytes < MAX_BYTES;
  }

  get growing(): Write | undefined {
    return this.#growing;
  }

  /** @param check - Throws if a node would close the connection on this write. It may return other entries for that node. */
  push(operation: Operation, mayGrow = false, check: Write['check'] = () => undefined): Write {
    const write = new Write(++this.#last, operation, check);
    this.#open.set(write.number, write);
    this.#unsent.push(write);
    this.#growing = mayGrow ? write : undefined;

    const closed = this.#connection.closedError();
    if (closed) {
      this.close(closed);
    } else {
      this.#stopTicking ??= this.#connection.alarms.after(TICK, this.#tick);
      this.sendSoon();
    }
    return write;
  }

  /** Adds an encoded entry to a write that is still unsent. */
  attach(write: Write, entry: Uint8Array): void {
    write.entries.push(entry);
    write.bytes += entry.length;
    this.#bytes += entry.length;
  }

  answered(number: number, response: Response): void {
    const write = this.#open.get(number);
    if (!write?.isInFlight) return;
    write.isInFlight = false;
    this.#inFlight--;

    if (response.type === 'Interrupted') {
      write.isUncertain = true;
      this.#fail('the leader was lost');
    } else if (response.type === 'NotExecuted' && response.rejection.type === 'Unavailable') {
      this.#fail(response.rejection.text);
    } else {
      if (response.type === 'NotExecuted') this.#abandon(write, rejected(response.rejection));
      else this.#finish(write, response.type === 'Rejected' ? rejected(response.rejection) : response);
      this.#failures = 0;
      this.#problem = undefined;
    }
    this.sendSoon();
  }

  up(): void {
    this.#stopPause();
    this.#pause = 'over';
    this.sendSoon();
  }

  down(): void {
    for (const write of this.#open.values()) {
      write.isUncertain ||= write.isInFlight;
      write.isInFlight = false;
    }
    this.#inFlight = 0;
    this.#failures = 1;
    this.#problem = undefined;
  }

  close(error: SinewError): void {
    this.#stopPause();
    for (const write of this.#open.values()) this.#abandon(write, error);
    this.#unsent.clear();
  }

  sendSoon(): void {
    this.#connection.link?.beforeFlush(this.#send);
  }

  readonly #send = (): void => {
    const { link, welcome } = this.#connection;
    if (!link || !welcome || link.isDraining) return;

    if (this.#pause === 'over' && this.#inFlight === 0) {
      // A tab that has just woken must not repeat a write that the log has forgotten.
      this.#expire();
      this.#pause = 'none';
      this.#unsent = new Queue();
      for (const write of this.#open.values()) this.#unsent.push(write);
    }

    for (let write = this.#unsent.first; write && this.#pause === 'none'; write = this.#unsent.first) {
      if (this.#open.has(write.number)) {
        if (this.#isHeld(write)) return;
        this.#transmit(write, link, welcome);
      }
      this.#unsent.shift();
    }
  };

  #isHeld(write: Write): boolean {
    if (write.number - this.oldest >= MAX_OPEN) return true;

    // The answer that the write would wait for is never read.
    if (this.#connection.isPageLeaving) return false;
    return this.#failures > 0 ? this.#inFlight > 0 : write === this.#growing && this.#inFlight >= BUSY;
  }

  #transmit(write: Write, link: Link, welcome: Welcome): void {
    let entries;
    try {
      entries = write.check(welcome) ?? write.entries;
    } catch (error) {
      this.#abandon(write, error as SinewError);
      return;
    }

    const { number, operation } = write;
    const { oldest } = this;
    let previous = number - 1;
    while (previous >= oldest && !this.#open.has(previous)) previous--;

    const head = { type: 'Write', number, previous: previous < oldest ? 0 : previous, oldest, operation } as const;
    writeRequest(link.batch(), WRITE_ID + number, head, entries);
    write.isInFlight = true;
    this.#inFlight++;
    if (write === this.#growing) this.#growing = undefined;
  }

  #fail(problem: string): void {
    if (this.#pause !== 'none') return;
    this.#pause = 'waiting';
    this.#problem = problem;
    this.#stopPause = this.#connection.alarms.after(backoff(this.#failures++), () => {
      this.up();
    });
    this.#onTrouble();
  }

  readonly #tick = (): void => {
    this.#stopTicking = this.#connection.alarms.after(TICK, this.#tick);
    this.#expire();
    this.sendSoon();

    const oldest = this.#open.get(this.oldest);
    if (oldest && now() - oldest.created > 5 * TICK) this.#onTrouble();
    this.#connection.wake();
  };

  #expire(): void {
    const { link, config } = this.#connection;
    const problem = link ? (this.#problem ?? NO_ANSWER) : 'the client is not connected';

    for (const write of this.#open.values()) {
      const age = now() - write.created;
      const isForgotten = Math.max(age, Date.now() - write.createdAt) >= GIVE_UP;
      if (age < config.streamTimeout && !isForgotten) break;

      // What is added from now on must get a whole timeout.
      if (write === this.#growing) this.#growing = undefined;

      if (!write.isInFlight && (isForgotten || !(write.isUncertain || write.settles))) {
        this.#abandon(write, this.#connection.loginError() ?? rejected({ type: 'Unavailable', text: problem }));
      } else if (!write.isOverdue) {
        write.isOverdue = true;
        write.timely.reject(unknownOutcome(problem));
      }
    }
  }

  /** Stops sending a write. Its outcome stays unknown if a copy of it may have been executed. */
  #abandon(write: Write, error: SinewError): void {
    this.#finish(write, write.isUncertain ? unknownOutcome(error.message) : error);
  }

  #finish(write: Write, result: Response | SinewError): void {
    this.#open.delete(write.number);
    this.#bytes -= write.bytes;
    if (write === this.#growing) this.#growing = undefined;

    for (const { resolve, reject } of [write.timely, write.final]) {
      if (result instanceof Error) reject(result);
      else resolve(result);
    }

    if (this.#open.size === 0) {
      this.#stopTicking?.();
      this.#stopTicking = undefined;
    }
  }
}
