import { type Client, connectionOf } from '../client.js';
import type { Welcome } from '../core/dial.js';
import type { Abortable } from '../core/feed.js';
import { Opaque } from '../core/opaque.js';
import { invalid, SinewError } from '../errors.js';
import { checkSize } from '../payload.js';
import type { Bucket } from './bucket.js';
import { checkName, ensureWritable, type Kind } from './catalog.js';
import { expect } from './errors.js';
import { Job } from './job.js';
import { type Draft, enqueue, jobDraft, keyDraft, MAX_STORED_PAYLOAD, messageDraft } from './parts.js';
import { bytesForNode, operationBytes, resultOf, storedAs } from './parts.js';
import type { Queue } from './queue.js';
import { MAX_HEAD_BYTES, Session } from './session.js';
import type { DurableOptions, PushOptions, PutOptions, Stored } from './types.js';
import type { Write } from './writes.js';

const MAX_PARTS = 1000;
const MAX_COMMIT_HEAD_BYTES = 256 << 10;

/**
 * Starts a transaction. Nothing is sent before its commit.
 *
 * @example
 * ```ts
 * await transaction(client).put('orders', '7', 'paid').push('mail', receipt).finish(job).commit();
 * ```
 */
export function transaction(client: Client): Transaction {
  return new Transaction(connectionOf(client).use(Session));
}

/**
 * Messages, keys and jobs that are stored together or not at all. It holds up to 1,000 of them, which together may be
 * as large as one message. Conditions are about the state before the transaction.
 */
export class Transaction extends Opaque {
  readonly #session: Session;
  readonly #parts: Draft[] = [];
  readonly #jobs: Job[] = [];
  readonly #needs = new Map<string, Kind>();
  #hasEnded = false;

  /** @internal */
  constructor(session: Session) {
    super();
    this.#session = session;
  }

  /** Stores a message in the stream of its topic. */
  publish(topic: string, payload?: unknown, options: DurableOptions = {}): this {
    return this.#add(this.#parts, messageDraft(topic, payload, options));
  }

  /** Sets a key. */
  put(bucket: Bucket | string, key: string, value: unknown, options: PutOptions = {}): this {
    return this.#add(this.#parts, keyDraft(this.#need('bucket', bucket), key, value, options));
  }

  /** Deletes a key. */
  delete(bucket: Bucket | string, key: string, options: Omit<PutOptions, 'ttl'> = {}): this {
    return this.#add(this.#parts, keyDraft(this.#need('bucket', bucket), key, undefined, options, true));
  }

  /** Adds a job to a queue. */
  push(queue: Queue | string, payload: unknown, options: PushOptions = {}): this {
    return this.#add(this.#parts, jobDraft(this.#need('queue', queue), payload, options));
  }

  /** Finishes a job, which must still be open. So its results are stored once, however often it has run. */
  finish(job: Job): this {
    if (!(job instanceof Job))
      throw invalid('finish takes the job that a handler of this version of sinew was called with');
    return this.#add(this.#jobs, job);
  }

  /**
   * Waits until all is on disk, and returns a result for each message, key and new job, in their order. After an error
   * whose `executed` is `'no'`, nothing is stored.
   */
  async commit({ signal }: Abortable = {}): Promise<Stored[]> {
    this.#checkOpen();
    this.#hasEnded = true;

    const { connection } = this.#session;
    const { user } = connection;
    for (const [name, kind] of this.#needs) await ensureWritable(this.#session, kind, name, signal);
    connection.checkUser(user);

    for (const job of this.#jobs) job.isFinishing = true;
    try {
      return await resultOf(await this.#enqueue(signal), signal, (response) => {
        const { seqs, voters } = expect('Committed', response);
        return seqs.map((seq) => storedAs(seq, voters));
      });
    } catch (error) {
      if (error instanceof SinewError && error.executed === 'no') for (const job of this.#jobs) job.isFinishing = false;
      throw error;
    }
  }

  #enqueue(signal: AbortSignal | undefined): Promise<Write> {
    const parts = this.#parts;
    const finishes = this.#jobs.map(({ consumer, seq }) => [consumer, seq] as const);
    const operation = { type: 'Commit', parts, finishes } as const;
    const head = operationBytes(operation);
    checkSize('the list of topics and conditions', head, MAX_COMMIT_HEAD_BYTES);

    const check = (welcome: Welcome): Uint8Array[] => {
      const entries = parts.map((part) => bytesForNode(part, welcome));
      const size = entries.reduce((sum, { length }) => sum + length, head);
      checkSize('the transaction', size, Math.min(welcome.maxMessageBytes, MAX_STORED_PAYLOAD) + MAX_HEAD_BYTES);
      return entries;
    };

    const { writes } = this.#session;
    return enqueue(this.#session, signal, () => {
      if (!writes.hasRoom) return undefined;

      const write = writes.push(operation, false, check);
      for (const { bytes } of parts) writes.attach(write, bytes);
      return write;
    });
  }

  #need(kind: Kind, given: { readonly name: string } | string): string {
    const name = checkName(typeof given === 'string' ? given : given.name);
    this.#needs.set(name, kind);
    return name;
  }

  #add<T>(list: T[], item: T): this {
    this.#checkOpen();
    if (list.length >= MAX_PARTS) throw invalid(`a transaction has at most ${MAX_PARTS} parts`);
    list.push(item);
    return this;
  }

  #checkOpen(): void {
    if (this.#hasEnded) throw invalid('this transaction has ended: start another');
  }
}
