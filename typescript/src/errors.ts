import { isNotAdmitted } from './causes.js';
import { attach, attached, shareClass } from './copies.js';
import { toPayload } from './encode.js';
import { parse } from './json.js';
import { textAt } from './wire/bytes.js';
import type { Refusal } from './wire/control.js';

/** What went wrong. Later versions may add codes. */
export type ErrorCode =
  /** A procedure has thrown: see {@link AppError}. */
  | 'application'
  /** The operation's signal was aborted. The signal's reason is the `cause`. */
  | 'cancelled'
  /** The client is closed. */
  | 'closed'
  /** A stream or consumer exists with other settings, or a position belongs to an earlier stream. */
  | 'conflict'
  /** No node was reached, or the connection was lost. */
  | 'connection'
  /** Access control has refused. The message names the line of the access list. */
  | 'denied'
  /** A message of a transaction has the id of an earlier message. */
  | 'duplicate'
  /** A name, an option or a size is not allowed. */
  | 'invalid-argument'
  /** The worker no longer holds the job: it was delivered again, cancelled, finished or given up. */
  | 'job-lost'
  /** Messages or items were dropped. This is only ever passed to `onWarning`. */
  | 'lagged'
  /** Nobody serves the procedure. */
  | 'no-provider'
  /** There is no such service, stream or consumer, or no subscriber where one was required. */
  | 'not-found'
  /** A queue is full. Try again later. */
  | 'overloaded'
  /** The node or the provider has refused, for example because of a limit. */
  | 'refused'
  /** The time has run out. */
  | 'timed-out'
  /** The node cannot reach what the operation needs, such as a provider or the store's leader. */
  | 'unavailable'
  /** A call or a write was sent, but not answered. For a call, see {@link ProviderLost}. */
  | 'unknown-outcome'
  /** The key or the topic does not have the revision that the condition names: see `current`. */
  | 'wrong-revision';

/** Whether a failed call was executed, or a message delivered or stored. After `'no'` it is safe to try again. */
export type Executed = 'yes' | 'no' | 'maybe';

/** The optional properties of a {@link SinewError}. */
export interface ErrorDetails {
  readonly executed?: Executed;
  readonly cause?: unknown;
  readonly retryAfter?: number;
  readonly current?: number;
}

/**
 * The error of every operation of this package.
 *
 * @example
 * ```ts
 * try {
 *   await client.call('orders.place', order);
 * } catch (error) {
 *   if (error instanceof SinewError && error.executed === 'no') tryAgainLater(order);
 *   else throw error;
 * }
 * ```
 */
export class SinewError extends Error {
  static {
    shareClass(this, 'SinewError');
  }

  override readonly name: string = 'SinewError';

  /** What went wrong. */
  readonly code: ErrorCode;

  /** Whether the call was executed, or the message delivered or stored. */
  readonly executed: Executed;

  /** When to try an overloaded procedure again, in milliseconds. */
  declare readonly retryAfter?: number;

  /** With `'wrong-revision'`: the current revision, or 0 if the key has no value. */
  declare readonly current?: number;

  constructor(code: ErrorCode, message: string, { executed = 'no', cause, ...more }: ErrorDetails = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.code = code;
    this.executed = executed;
    Object.assign(this, more);
  }
}

/**
 * A procedure's own error. A handler throws it, and the caller catches it.
 *
 * @example
 * ```ts
 * throw new AppError(404, { missing: user });
 * ```
 */
export class AppError extends SinewError {
  static {
    shareClass(this, 'AppError');
  }

  override readonly name: string = 'AppError';

  /** The procedure's code. 1 is any other exception of its handler, and 400 an argument that it cannot read. */
  readonly appCode: number;

  /** The details. */
  readonly body: Uint8Array;

  /**
   * @param appCode - From 0 to 65535.
   * @param body - Bytes, a text, or a value to send as JSON.
   */
  constructor(appCode: number, body?: unknown) {
    const bytes = new Uint8Array(toPayload(body)[0]);
    super('application', `${appCode}: ${textAt(bytes.subarray(0, 1000))}`, { executed: 'yes' });
    if (appCode !== (appCode & 0xffff)) throw invalid(`the code of an AppError is from 0 to 65535, not ${appCode}`);
    this.appCode = appCode;
    this.body = bytes;
  }

  /** The details as text. */
  get text(): string {
    return textAt(this.body);
  }

  /** The details, parsed as JSON. The type is not checked. */
  json<T = unknown>(): T {
    return parse(this.text) as T;
  }
}

/** The provider of a call, or the way to it, was lost. The code is `'unknown-outcome'`, and `executed` is `'maybe'`. */
export class ProviderLost extends SinewError {
  static {
    shareClass(this, 'ProviderLost');
  }

  override readonly name: string = 'ProviderLost';

  constructor(message: string) {
    super('unknown-outcome', message, { executed: 'maybe' });
  }
}

/** @internal The end of the text about an argument or a result that is too large. */
export const LARGER_DATA = '; send larger data as a stream, or store it as an object and pass its name';

const ADVICE: Partial<Record<string, string>> = {
  max_call_bytes: LARGER_DATA,
  max_call_deadline: ' ms; a stream that lasts longer needs the option endless, in the call and in serve',
};

/** @internal */
export function received(error: AppError, procedure: string): AppError {
  return attach(error, 'source', procedure);
}

/**
 * The procedure that has failed with this error, unless the program has made the error itself.
 * @internal
 */
export function sourceOf(error: AppError): string | undefined {
  return attached(error, 'source') as string | undefined;
}

/** @internal */
export function invalid(message: string, cause?: unknown): SinewError {
  return new SinewError('invalid-argument', message, { cause });
}

/** @internal */
export function cancelled(signal: AbortSignal | undefined, executed: Executed = 'no'): SinewError {
  return new SinewError('cancelled', 'the operation was cancelled', { executed, cause: signal?.reason });
}

/** @internal */
export function hasCode(error: unknown, ...codes: ErrorCode[]): error is SinewError {
  return error instanceof SinewError && codes.includes(error.code);
}

/** @internal */
export function messageOf(error: unknown): string {
  try {
    const text = error instanceof Error ? error.message : String(error);
    return text === '[object Object]' ? JSON.stringify(error) : text;
  } catch {
    // An application can throw anything, even an object that has no text.
    return typeof error;
  }
}

/** @internal */
export function refused(refusal: Refusal = { type: 'Closed' }): SinewError {
  switch (refusal.type) {
    case 'Limit':
      if (refusal.limit === 'max_watches') {
        const text = `too many views or watches: the limit is ${refusal.allowed}, and max_watches is no setting`;
        return new SinewError('refused', text);
      }
      return new SinewError(
        'refused',
        `the limit ${refusal.limit} is ${refusal.allowed}${ADVICE[refusal.limit] ?? ''}`,
      );
    case 'Denied':
      return new SinewError('denied', `denied: ${refusal.text}`);
    case 'Unavailable':
      return new SinewError(isNotAdmitted(refusal.text) ? 'denied' : 'unavailable', refusal.text);
    case 'InvalidName':
      return invalid(refusal.text);
    case 'Reserved':
      return invalid('names that start with $ are reserved for the system');
    case 'Protocol':
      return new SinewError('connection', `protocol violation: ${refusal.text}`);
    case 'Version':
      return new SinewError('connection', `no common protocol version: the node speaks ${refusal.node}`);
    case 'Realm':
      return new SinewError('connection', `the node serves another realm than ${refusal.text}`);
    case 'Draining':
      return new SinewError('connection', 'the node is shutting down');
    case 'Idle':
      return new SinewError('connection', `the node has received nothing for ${refusal.ms} ms`);
    case 'Replaced':
      return new SinewError('connection', 'another connection has replaced this one');
    case 'Closed':
      return new SinewError('connection', 'closed by the node');
    case 'Subscription':
    case 'Lease':
      return new SinewError('refused', refusal.text);
  }
}
