import { checkNumber } from '../check.js';
import { nothing } from '../core/abort.js';
import { Feed } from '../core/feed.js';
import type { Patience } from '../core/gate.js';
import { Queue } from '../core/queue.js';
import { invalid, SinewError } from '../errors.js';
import type { Lagged, Resumed, Timed } from '../topics/types.js';
import type { Info, RequestOf, ResponseOf } from '../wire/streams.js';
import { isUnreachable } from './errors.js';
import {
  checkKind,
  describe,
  incarnationOf,
  isLagging,
  type Kind,
  listing,
  listTopics,
  type Query,
} from './catalog.js';
import { type Slot, slotsOf } from './message.js';
import { LEADER_WAIT, type Session } from './session.js';
import type { CaughtUp, ReadOptions, Stale } from './types.js';

/** How often a reader checks that its replica still follows the leader. */
const CHECK_INTERVAL = 5000;

/** So many sequence numbers fit into one request. */
const SELECT_NUMBERS = 2048;

/** In place of a page's count of removed messages: a restore has discarded the reader's position. */
const DISCARDED = 2 ** 64;

/** @internal What a reader reads. */
export interface Source {
  readonly query: Query;
  readonly filter: readonly string[];
  readonly kind?: Kind;

  /** Skips the stored values of a key that have been replaced. */
  readonly currentOnly?: boolean;

  /** Runs first. */
  readonly prepare?: (signal: AbortSignal) => Promise<void>;

  /** Gets the stream's description each time that the leader has answered the reader's check. */
  readonly onChecked?: ((info: Info, fetch: Fetch, signal: AbortSignal) => void) | undefined;
}

type Fetch = RequestOf<'Fetch'>;
type Origin = { readonly fetch: Fetch; readonly user: object | undefined };
type Make<T> = (slot: Slot, incarnation: string, isStale: boolean) => T;
type Start = NonNullable<ReadOptions['from']>;

/**
 * The stored messages and then the new ones, each once and in order, across reconnects. It holds at most two pages of
 * about 256 KiB, so a slow loop delays nobody.
 */
export class Reader<T extends { readonly type: 'message' }> extends Feed<T> {
  /** @internal The messages from this number on are not queued yet. */
  nextSeq = 0;

  readonly #session: Session;
  readonly #source: Source;
  readonly #make: Make<T>;
  readonly #follows: boolean;
  readonly #needsLeader: boolean;
  readonly #extension = { until: 0 };
  readonly #stop = new AbortController();
  readonly #queue = new Queue<Slot | Lagged | CaughtUp>();
  #incarnation = '';
  #name = '';
  #hasBegun = false;
  #failure: Error | undefined;
  #isStale = false;
  #isLagging = false;
  #hasReportedStale = false;
  #missed = 0;
  #firstCheck: Promise<void> | undefined;
  #onEmpty = nothing;

  /** The request for the queued page, and the user whose permissions the node has checked for it. */
  #origin: Origin | undefined;
  #isRereading = false;

  /** @internal */
  constructor(session: Session, source: Source, options: ReadOptions, make: Make<T>) {
    super();
    const from = checkStart(options.from ?? 'first');
    this.#session = session;
    this.#source = source;
    this.#make = make;
    this.#follows = options.follow ?? true;
    this.#needsLeader = !this.#follows && !options.stale;
    this.closeOn(options.signal);

    const { connection } = session;
    const part = {
      closed: (error: SinewError | undefined): void => {
        // A loop that is to read everything must not end as if it had.
        this.#failure = error ?? (this.#follows ? undefined : connection.closedError());
        if (this.#failure) this.end(this.#failure);
        else void this.close();
      },
    };
    connection.parts.add(part);

    void this.#read(from)
      .catch((error: unknown) => {
        if (this.isOpen) this.#failure = error as Error;
      })
      .then(() => {
        connection.parts.delete(part);
        this.end(this.#failure);
        connection.changed.wake();
      });
  }

  /** Waits until the start is fixed and the first page has arrived. After that, `from: 'new'` misses no message. */
  async ready({ timeout, signal }: Timed = {}): Promise<void> {
    const hasBegun = (): boolean => {
      if (!this.#hasBegun && !this.isOpen) throw this.#failure ?? new SinewError('closed', 'the reader is closed');
      return this.#hasBegun;
    };
    const extension = timeout === undefined ? this.#extension : undefined;
    await this.#session.connection.changed.wait(hasBegun, { ...this.#session.within(signal, timeout), extension });
  }

  /** Whether there may be messages that it does not get yet: no leader is reachable, or it reads a copy that lags. */
  get isStale(): boolean {
    return this.#isStale || this.#isLagging;
  }

  /** How many messages were removed before it could read them. A gap of unknown size counts as one. */
  get missed(): number {
    return this.#missed;
  }

  /** The messages together with notices. A loop over the reader itself passes problems to `onWarning` instead. */
  events(): AsyncIterableIterator<T | Lagged | CaughtUp | Stale | Resumed, undefined> {
    return this.view(() => this.#takeEvent());
  }

  /** @internal Whether the next event has to be waited for. */
  get isDrained(): boolean {
    return this.#queue.length === 0;
  }

  /** @internal */
  protected take(): T | undefined {
    for (;;) {
      const event = this.#takeEvent();
      if (event === undefined || event.type === 'message') return event;

      const { connection } = this.#session;
      if (event.type === 'lagged') {
        connection.warn(
          new SinewError('lagged', `${event.missed} messages of ${this.#name} were removed before they were read`),
        );
      } else if (event.type === 'stale' && connection.link) {
        const cause = this.#isStale ? 'no leader is reachable' : 'a copy does not follow its origin';
        connection.warn(new SinewError('unavailable', `${cause}, so ${this.#name} may be out of date`));
      }
    }
  }

  /** @internal */
  protected release(): void {
    this.#stop.abort();
    this.#onEmpty();
  }

  #takeEvent(): T | Lagged | CaughtUp | Stale | Resumed | undefined {
    if (this.#hasReportedStale !== this.isStale) {
      this.#hasReportedStale = this.isStale;
      return { type: this.isStale ? 'stale' : 'resumed' };
    }

    const { first } = this.#queue;
    if (first && 'run' in first && !this.#mayYield()) return undefined;

    const item = this.#queue.shift();
    if (this.isDrained) this.#onEmpty();
    return item && 'run' in item ? this.#make(item, this.#incarnation, this.isStale) : item;
  }

  /** Whether the queued messages were read for the current user. If not, it has the node check them again. */
  #mayYield(): boolean {
    const { user } = this.#session.connection;
    if (!this.#origin || (user && user === this.#origin.user)) return true;

    if (!this.isOpen) {
      this.#queue.clear();
      if (!this.#failure) throw new SinewError('denied', 'the user has logged out');
    } else if (!this.#isRereading) {
      this.#isRereading = true;
      this.#reread(this.#origin.fetch).then(
        () => {
          this.#isRereading = false;
          this.wake();
        },
        (error: unknown) => {
          if (this.isOpen) this.#failure = error as Error;
          this.end(this.#failure);
        },
      );
    }
    return false;
  }

  /** Keeps only the queued messages that the node gives to the current user. */
  async #reread(fetch: Fetch): Promise<void> {
    const { connection } = this.#session;
    await connection.changed.wait(() => connection.link, this.#patience());

    const { user } = connection;
    const queued = this.#queue.toArray();
    const allowed = new Set<number>();
    let missed = 0;

    for await (const [page] of this.#select(
      fetch,
      queued.flatMap((item) => ('run' in item ? item.seq : [])),
    )) {
      for (const { seq } of slotsOf(page)) allowed.add(seq);
      missed += page.missed;
    }

    this.#origin = { fetch, user };
    this.#queue.clear();
    this.#noteMissed(missed);
    for (const item of queued) if (!('run' in item) || allowed.has(item.seq)) this.#queue.push(item);
    if (this.isDrained) this.#onEmpty();
  }

  #noteMissed(missed: number): void {
    this.#missed += missed;
    if (missed > 0) this.#queue.push({ type: 'lagged', missed });
  }

  /** A reader that follows its stream waits through any outage. */
  #patience(): Patience {
    const patience = this.#session.within(this.#stop.signal, this.#follows ? Infinity : undefined);
    return { ...patience, extension: this.#extension };
  }

  async #read(from: Start): Promise<void> {
    const session = this.#session;
    let fetch = await this.#open(from);
    const hasResumed = typeof from === 'number' || isPosition(from);
    this.#firstCheck = this.#checkCopy();
    if (this.#follows) void this.#watchLeader(fetch).catch(nothing);
    if (from === 'last') await this.#readLastOfEach(fetch);

    for (let isLive = false; this.#follows || !isLive;) {
      const origin = { fetch, user: session.connection.user };
      const page = await session.ask('Page', fetch, this.#patience());
      if (hasResumed && page.ackWaitMs >= DISCARDED) {
        throw new SinewError('conflict', `${this.#name} was restored to a state before this position: read it again`);
      }

      // The replica that answers may be behind the one that has named the last number.
      const isBehind = page.next <= fetch.liveAfter;
      const isLast: boolean = !isLive && page.atEnd && !isBehind;
      await this.#add(page, page.missed + (hasResumed ? page.ackWaitMs : 0), isLast, origin);

      isLive ||= isLast;
      fetch = { ...fetch, from: page.next, wait: isBehind || isLive };
    }
  }

  /** Queues a page once the loop has taken the previous one. */
  async #add(page: ResponseOf<'Page'>, missed: number, isLast: boolean, origin: Origin): Promise<void> {
    if (!this.#hasBegun) await this.#firstCheck;
    if (!this.isDrained && this.isOpen) await new Promise<void>((resolve) => (this.#onEmpty = resolve));
    if (!this.isOpen) return;

    const { currentOnly, liveAfter } = origin.fetch;
    this.#origin = origin;
    this.nextSeq = page.next;
    this.#noteMissed(missed);
    for (const slot of slotsOf(page)) {
      // Nobody misses a key that was deleted before the watch began.
      if (!(currentOnly && slot.run.label.deleted && slot.seq <= liveAfter)) this.#queue.push(slot);
    }
    if (isLast) this.#queue.push({ type: 'caught-up' });

    if (!this.#hasBegun) {
      this.#hasBegun = true;
      this.#session.connection.changed.wake();
    }
    this.wake();
  }

  /** Finds the stream and the start, and returns the first request. */
  async #open(from: Start): Promise<Fetch> {
    const session = this.#session;
    const { query, filter, kind, currentOnly = false, prepare } = this.#source;
    for (;;) {
      try {
        await session.connection.changed.wait(() => session.connection.link, this.#patience());
        await prepare?.(this.#stop.signal);

        const info = await describe(session, query, this.#patience(), this.#needsLeader);
        if (kind) checkKind(info, kind);
        this.#name = info.config.name;
        this.#isStale = info.isStale;
        if (!kind) this.#incarnation = await incarnationOf(session, info, this.#stop.signal);

        const filtered = filter.length > 0;
        return {
          type: 'Fetch',
          stream: info.config.name,
          streamId: info.id,
          topics: filtered ? filter : info.config.topics,
          filtered,
          from: this.#firstSeq(from, info),
          sinceMs: from instanceof Date ? Math.max(from.getTime(), 0) : 0,
          liveAfter: info.lastSeq,
          currentOnly,
          wait: false,
        };
      } catch (error) {
        if (!this.#follows || !isUnreachable(error)) throw error;
        await session.connection.sleep(LEADER_WAIT / 4, this.#stop.signal);
      }
    }
  }

  #firstSeq(from: Start, { firstSeq, lastSeq, isStale }: Info & { isStale: boolean }): number {
    if (from === 'first') return firstSeq;
    if (from instanceof Date) return 1;
    if (from === 'new' || from === 'last') return lastSeq + 1;

    const seen = typeof from === 'number' ? from - 1 : parseInt(from);
    const isOwn = typeof from === 'number' || from === `${seen}${this.#incarnation}`;
    if (isOwn && seen <= lastSeq) return seen + 1;

    if (isStale) throw new SinewError('unavailable', `no leader is reachable, and this replica lacks ${from}`);
    const cause = 'It may have been restored or created anew, so read it from its start';
    throw new SinewError('conflict', `${this.#name} has no position ${from}. ${cause}`);
  }

  async #readLastOfEach(fetch: Fetch): Promise<void> {
    const { lastSeqs } = await listTopics(this.#session, fetch, fetch.liveAfter, () => this.#patience());

    const seqs = [...lastSeqs.values()].sort((a, b) => a - b);
    for await (const [page, origin] of this.#select(fetch, seqs)) await this.#add(page, page.missed, false, origin);
  }

  /** Yields the pages with these messages, whose numbers ascend. */
  async *#select(fetch: Fetch, seqs: readonly number[]): AsyncGenerator<[ResponseOf<'Page'>, Origin]> {
    for (const left = [...seqs]; left.length > 0;) {
      const numbers = left.slice(0, SELECT_NUMBERS);
      const origin = { fetch, user: this.#session.connection.user };
      const head = { ...fetch, type: 'Select', which: { type: 'Numbers', numbers } } as const;
      const page = await this.#session.ask('Page', head, this.#patience());
      left.splice(0, page.atEnd ? numbers.length : numbers.filter((seq) => seq < page.next).length);
      yield [page, origin];
    }
  }

  /** A fetch cannot tell a quiet stream from a replica that is cut off. So this sends reads that need the leader. */
  async #watchLeader(fetch: Fetch): Promise<void> {
    const session = this.#session;
    const { signal } = this.#stop;
    const head = { type: 'List', ...listing({ name: this.#name }, false) } as const;

    for (;;) {
      await session.connection.sleep(this.#isStale ? 0 : CHECK_INTERVAL, signal);

      // The reader's own request reports any other error.
      this.#isStale = await session.ask('Streams', head, session.within(signal, LEADER_WAIT)).then(
        ({ streams: [info] }) => {
          if (info) this.#source.onChecked?.(info, fetch, signal);
          return false;
        },
        (error: unknown) => (session.isBacklogged ? this.#isStale : isUnreachable(error)),
      );
      await this.#checkCopy();
      this.wake();
    }
  }

  async #checkCopy(): Promise<void> {
    if (!this.#isStale) this.#isLagging = await isLagging(this.#session, this.#name, this.#stop.signal);
  }
}

function isPosition(from: Start): boolean {
  return typeof from === 'string' && /^(0|[1-9]\d*)(-\d+)?$/.test(from);
}

function checkStart(from: Start): Start {
  if (typeof from === 'number') return checkNumber('from', from, 0, Number.MAX_SAFE_INTEGER);

  const isValid =
    from instanceof Date ? !isNaN(from.getTime()) : isPosition(from) || ['first', 'last', 'new'].includes(from);
  if (!isValid) throw invalid(`from is first, last, new, a sequence number, a Date or a position, not ${String(from)}`);
  return from;
}
