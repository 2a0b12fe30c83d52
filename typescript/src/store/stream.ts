import { checkNumber, checkOptions, checkPattern } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable } from '../core/feed.js';
import { invalid } from '../errors.js';
import { checkName } from './catalog.js';
import { Managed } from './managed.js';
import type { JobHandler } from './job.js';
import type { Wanted } from './lease.js';
import { type Slot, StoredMessage } from './message.js';
import { lateResultOf, messageDraft, store } from './parts.js';
import { Reader } from './reader.js';
import { RUN_OPTIONS, Runner } from './runner.js';
import { Session } from './session.js';
import type { DurableOptions, ReadOptions, RunOptions, Stored } from './types.js';

/** Limits a reader or a consumer to the topics that match. */
export interface Filtered {
  readonly filter?: string | readonly string[] | undefined;
}

/** The options of a stream's worker. */
export interface ConsumeOptions extends RunOptions, Filtered {
  /** Where a new consumer starts. Default: `'first'`. */
  readonly from?: 'first' | 'new' | number | Date | undefined;
}

/**
 * Stores a message in the stream of its topic, and waits until a majority of the replicas has it on disk. Messages are
 * stored once each, in the order of these calls. For a high rate, make many calls before awaiting them.
 *
 * @throws SinewError whose `executed` is `'maybe'` if the message may be stored: see {@link outcome}.
 */
export async function publishDurable(
  client: Client,
  topic: string,
  payload?: unknown,
  { signal, ...options }: DurableOptions & Abortable = {},
): Promise<Stored> {
  const session = connectionOf(client).use(Session);
  return store(session, messageDraft(topic, payload, options), signal, (stored) => stored);
}

/**
 * Goes on waiting for a write whose outcome was unknown, and returns what the write would have returned. Unlike writing
 * again, this cannot store anything twice. It throws any other error again.
 *
 * @example
 * ```ts
 * const { seq } = await publishDurable(client, 'orders.new', order).catch(outcome);
 * ```
 */
export function outcome<T = Stored>(error: unknown): Promise<T> {
  return lateResultOf(error) as Promise<T>;
}

/** Reads the messages that match a pattern, from the one stream that stores them. */
export function read(client: Client, pattern: string, options: ReadOptions = {}): Reader<StoredMessage> {
  const session = connectionOf(client).use(Session);
  checkOptions(options, ['from', 'follow', 'stale', 'signal']);
  const source = { query: { pattern }, filter: [checkPattern(pattern)] };
  return new Reader(session, source, options, toMessage);
}

/** Returns a stream by its name. `create` it before its first use. */
export function stream(client: Client, name: string): Stream {
  return new Stream(connectionOf(client).use(Session), 'stream', name);
}

/** Stores all messages on some topics, and numbers them from 1. */
export class Stream extends Managed {
  /** Reads its messages. */
  read(options: ReadOptions & Filtered = {}): Reader<StoredMessage> {
    checkOptions(options, ['filter', 'from', 'follow', 'stale', 'signal']);
    return new Reader(this.session, { query: { name: this.name }, filter: filterOf(options) }, options, toMessage);
  }

  /** Like `Queue.run`. It shares the messages with the other workers that name this consumer. */
  async run(consumer: string, handler: JobHandler, options: ConsumeOptions = {}): Promise<void> {
    checkOptions(options, [...RUN_OPTIONS, 'filter', 'from']);
    const wanted = { stream: this.name, name: checkName(consumer), filter: filterOf(options), start: startOf(options) };
    await new Runner(this.session, handler, options).run(wanted);
  }
}

function toMessage(slot: Slot, incarnation: string): StoredMessage {
  return new StoredMessage(slot, incarnation);
}

function filterOf({ filter }: Filtered): string[] {
  return [filter ?? []].flat().map(checkPattern);
}

function startOf({ from = 'first' }: ConsumeOptions): Wanted['start'] {
  const check = (value: number): number => checkNumber('from', value, 0, Number.MAX_SAFE_INTEGER);
  if (typeof from === 'number') return { type: 'Seq', seq: check(from) };
  if (from instanceof Date) return { type: 'TimeMs', timeMs: check(from.getTime()) };
  if (!['first', 'new'].includes(from))
    throw invalid(`a consumer starts at first, new, a number or a Date, not at ${from}`);
  return { type: from === 'first' ? 'First' : 'New' };
}
