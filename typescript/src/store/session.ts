import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import type { Gate, Patience } from '../core/gate.js';
import type { Link } from '../core/link.js';
import { hasCode, SinewError } from '../errors.js';
import { checkSize } from '../payload.js';
import { EMPTY, type Id, Reader, Writer } from '../wire/bytes.js';
import { STREAM } from '../wire/frames.js';
import { readResponse, type Request, request, type Response, type ResponseOf, writeRequest } from '../wire/streams.js';
import { backoff, expect, NARROWED, NO_ANSWER, rejected, SLOW_LINK } from './errors.js';
import { PROBE, Relocation } from './relocation.js';
import { WRITE_ID, Writes } from './writes.js';

/** How long a read waits for the leader before any replica will do. */
export const LEADER_WAIT = 2000;

/** A node closes the connection on a much larger request. */
export const MAX_HEAD_BYTES = (64 << 10) - 64;

/** Where the id of a stream frame ends in its body. */
const ID_END = 9;

const INTERRUPTED: Response = { type: 'Interrupted', entries: EMPTY };

const scratch = new Writer();

export function headBytes(head: Request): number {
  request.write(scratch, head);
  return scratch.take().length;
}

/** The lookup or creation of a bucket or queue. */
export interface Known {
  readonly exists: Promise<void>;

  /** Like `exists`, but it does not wait for the node's answer while the user is leaving the page. */
  readonly writable: Promise<void>;
}

/** A client's requests to the store. They are repeated through reconnects and elections. */
export class Session implements Part {
  static readonly key = 'Session';

  readonly writes: Writes;

  /** Writes wait here for room, in their order. */
  readonly turn: Gate;

  /** The buckets and queues that exist or are being created, by the start of their topics. */
  readonly known = new Map<string, Known>();

  /** Counts the moments at which a new `deny` may have begun to hide what was read before. */
  narrowings = 0;

  readonly #answered: Gate;
  readonly #relocation: Relocation;
  readonly #reads = new Map<Id, { response?: Response }>();
  #lastRead = 0;

  /** Counts the writes that the store has answered. */
  #executed = 0;

  constructor(readonly connection: Connection) {
    this.#relocation = new Relocation(connection, this.#lacksStore);
    this.writes = new Writes(connection, this.#relocation.doubt);
    this.turn = connection.gate(true);
    this.#answered = connection.gate(false);
    connection.parts.add(this);

    connection.onFrame(STREAM, (body) => {
      const [id, response] = readResponse(body);

      // A bucket or queue may have been removed, and its next use creates it again.
      if ('rejection' in response && response.rejection.type === 'NoStreamFor') {
        this.known.delete(response.rejection.text.split('.', 2).join('.'));
      }

      if (id < WRITE_ID) {
        Object.assign(this.#reads.get(id) ?? {}, { response });
      } else {
        if (response.type !== 'Interrupted' && response.type !== 'NotExecuted') this.#executed++;
        this.writes.answered(Number(id) - WRITE_ID, response);
      }
    });
  }

  get isSettled(): boolean {
    return this.turn.isEmpty && this.writes.isSettled;
  }

  get mayRepeat(): boolean {
    return this.writes.oldest <= this.writes.last;
  }

  /** Whether answers may wait behind a large response. A timeout then says nothing about the leader. */
  get isBacklogged(): boolean {
    return this.connection.link?.frames.arriving !== undefined;
  }

  up(): void {
    this.narrowings++;
    this.writes.up();
  }

  loggedOut(): void {
    this.known.clear();
    this.writes.close(new SinewError('denied', 'the user has logged out'));
  }

  down(): void {
    this.writes.down();
  }

  leaving(): void {
    this.writes.sendSoon();
  }

  closed(error: SinewError | undefined): void {
    this.writes.close(error ?? new SinewError('closed', 'the client is closed'));
  }

  /** The patience of an ordinary request. */
  within(signal: AbortSignal | undefined, timeout = this.connection.config.streamTimeout): Patience {
    return { until: now() + timeout, extension: { until: 0 }, signal };
  }

  /**
   * Sends a request that is safe to repeat, until it is answered.
   *
   * @param beforeRepeating - What a repeated request has to wait for.
   */
  async ask<K extends Response['type']>(
    type: K,
    head: Request,
    patience: Patience,
    beforeRepeating?: () => Promise<void>,
  ): Promise<ResponseOf<K>> {
    checkSize('the request with its names and patterns', headBytes(head), MAX_HEAD_BYTES);
    let problem = NO_ANSWER;

    try {
      for (let failures = 0; ; failures++) {
        const response = await this.#askOnce(head, patience);
        if ('rejection' in response) {
          if (response.rejection.type !== 'Unavailable') throw rejected(response.rejection);
          problem = response.rejection.text;
          if (problem === NARROWED) this.narrowings++;
          else this.#relocation.doubt();
        } else if (response.type !== 'Interrupted') {
          return expect(type, response);
        }

        await this.connection.sleep(backoff(failures), patience.signal);
        const until = Math.max(patience.until ?? Infinity, patience.extension?.until ?? 0);
        if (now() >= until) throw this.connection.timeoutError();
        await beforeRepeating?.();
      }
    } catch (error) {
      if (!hasCode(error, 'timed-out')) throw error;

      this.#relocation.doubt();
      if (problem === NO_ANSWER && this.isBacklogged) problem = SLOW_LINK;
      throw rejected({ type: 'Unavailable', text: this.connection.link ? problem : error.message });
    }
  }

  async #askOnce(head: Request, patience: Patience): Promise<Response> {
    const id = ++this.#lastRead;
    const slot: { response?: Response } = {};
    let link: Link | undefined;
    let arrived = ID_END;

    // Only the read's own bytes extend it, because other traffic says nothing about the store.
    const extend = (): void => {
      const { readsCountSilence, streamTimeout } = this.connection.config;
      const part = link?.frames.arriving;
      if (!part || part.length <= arrived || new Reader(part, 1).u64() !== id) return;

      arrived = part.length;
      if (readsCountSilence && patience.extension) patience.extension.until = now() + streamTimeout;
    };

    const attempt = (): Response | undefined => {
      extend();
      if (link) return slot.response ?? (link.hasEnded ? INTERRUPTED : undefined);

      link = this.connection.usableLink();
      if (link) writeRequest(link.batch(), id, head);
      return undefined;
    };

    this.#reads.set(id, slot);
    try {
      return await this.#answered.wait(attempt, patience);
    } finally {
      this.#reads.delete(id);
    }
  }

  /** Why the node does not reach the store's leader, or `undefined` if it does or that cannot be told. */
  readonly #lacksStore = async (): Promise<SinewError | undefined> => {
    const executed = this.#executed;
    try {
      await this.ask('Streams', PROBE, this.within(undefined, LEADER_WAIT));
      return undefined;
    } catch (error) {
      // A node that is merely busy refuses too, but it also executes writes.
      return hasCode(error, 'unavailable') && executed === this.#executed && !this.isBacklogged ? error : undefined;
    }
  };
}
