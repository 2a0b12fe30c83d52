import { checkTimeout, MAX_U32 } from '../check.js';
import { nothing, onAbort } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import { type Feed, Resource } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { Cell, type Observable } from '../core/observable.js';
import { refused, SinewError } from '../errors.js';
import type { Timed } from '../topics/types.js';
import { type Refusal, useAllMessages } from '../wire/control.js';
import type { ViewEvent, ViewSource } from '../wire/views.js';
import { Changes } from './changes.js';
import { Entries } from './entries.js';
import { MapSnapshot } from './snapshot.js';
import type { Table } from './table.js';
import type { LiveSnapshot, ViewChange } from './types.js';

/** The pause before asking a node again that has ended the view before its first list. */
const RETRY_DELAY = 250;

/** The least pause before asking a full node again. A random part is added, because many clients are waiting. */
const FULL_DELAY = 1000;

type State = LiveSnapshot<unknown>['state'];

/**
 * A copy of who is present, or of retained values, that keeps itself current. It keeps its entries while the client is
 * disconnected, and afterwards shows only what has really changed. After a logout or a change of the user, the view is
 * emptied, and is `'loading'` again. A view that ends with the error `'denied'` is emptied too.
 *
 * A view holds at most 100,000 entries and 256 MiB. Beyond that it closes with the error `'overloaded'`.
 */
export class LiveView<T> extends Resource implements Observable<LiveSnapshot<T>> {
  /** Returns the current snapshot, which is the same object until something changes. */
  readonly get: () => LiveSnapshot<T>;

  /** Calls `listener` with the current snapshot, and after each change. Returns a function that unsubscribes. */
  readonly subscribe: (listener: (snapshot: LiveSnapshot<T>) => void) => () => void;

  readonly #owner: Views;
  readonly #source: ViewSource;
  readonly #table: Table<T>;
  readonly #cell: Cell<LiveSnapshot<T>>;
  readonly #loops = new Set<Changes<T>>();

  /** Those of the current snapshot. */
  #entries = Entries.empty<T>('by key');

  /** The link on which the view is open, its number there, and whether the node has ended its first list. */
  #link: Link | undefined;
  #number = 0;
  #isListed = false;

  /** Whether any node has accepted the view. From then on, a full node does not end it. */
  #wasAccepted = false;

  #expiry = Infinity;
  #stopExpiry = nothing;
  #stopRetry = nothing;
  #stopListening = nothing;

  /** @internal */
  constructor(owner: Views, source: ViewSource, table: Table<T>, signal: AbortSignal | undefined) {
    super();
    const { connection } = owner;
    this.#owner = owner;
    this.#source = source;
    this.#table = table;
    this.#cell = new Cell<LiveSnapshot<T>>(new MapSnapshot(this.#entries, 'loading'), connection.listenerFailed);
    this.get = this.#cell.get;
    this.subscribe = this.#cell.subscribe;

    const closed = connection.closedError();
    if (closed || signal?.aborted) {
      this.end(closed);
      return;
    }

    owner.all.add(this);
    this.#stopListening = onAbort(signal, () => void this.close());
    this.open();
  }

  /**
   * Waits until the view has its first list, which may be incomplete. There is no default timeout.
   *
   * @throws SinewError if the node refuses the view, or the view is closed.
   */
  ready(options: Timed = {}): Promise<void> {
    return this.#waitFor(['live', 'stale'], options);
  }

  /**
   * Waits until the view is complete. There is no default timeout.
   *
   * @throws SinewError if the node refuses the view, or the view is closed.
   */
  waitComplete(options: Timed = {}): Promise<void> {
    return this.#waitFor(['live'], options);
  }

  /**
   * Yields the changes after the current snapshot. So while the view is `'loading'`, the first list is yielded as
   * `'added'`. The unread changes of one key are merged. The loop ends with the view, and throws the view's error.
   * Leaving the loop does not close the view.
   */
  changes(): Feed<ViewChange<T>> {
    const { state, error } = this.get();
    const loop = new Changes(this.#loops, state === 'live');

    if (state === 'closed') loop.end(error);
    return loop;
  }

  /** Stops following. The last snapshot keeps its entries. This is safe at any moment, and never fails. */
  close(): Promise<void> {
    this.end(undefined);
    return Promise.resolve();
  }

  /** @internal Asks the current node for its list. */
  open(): void {
    const { link } = this.#owner.connection;
    if (!link || link === this.#link) return;

    this.#link = link;
    this.#number = this.#owner.register(this);
    link.send({ type: 'OpenView', view: this.#number, source: this.#source });
  }

  /** @internal */
  received(events: readonly ViewEvent[]): void {
    this.#wasAccepted = true;

    for (const event of events) {
      this.#table.apply(event);
      if (event.type !== 'State') continue;

      this.#isListed = true;
      this.#table.isNodeComplete = event.isComplete;
    }

    let { state } = this.get();
    if (this.#isListed) state = this.#table.isComplete ? 'live' : 'stale';

    const { excess } = this.#table;
    if (excess) this.#fail(new SinewError('overloaded', `the view has more than ${excess}`));
    else this.#show(state);
  }

  /** @internal The node has ended or refused the view. */
  ended(refusal: Refusal): void {
    const isFull = refusal.type === 'Limit' && this.#wasAccepted;
    const isTemporary = isFull || refusal.type === 'Unavailable';
    const usualDelay = this.#isListed ? 0 : RETRY_DELAY;
    const delay = isFull ? FULL_DELAY * (1 + Math.random()) : usualDelay;
    this.#forget();

    if (isTemporary) {
      this.#stopRetry = this.#owner.connection.alarms.after(delay, () => {
        this.open();
      });
    }

    // A node that drains ends the link soon, and the view goes on with the next one.
    if (isTemporary || refusal.type === 'Draining') this.#interrupt();
    else this.#fail(refused(refusal));
  }

  /** @internal The link has ended. */
  suspend(): void {
    this.#forget();
    this.#interrupt();
  }

  /** @internal Forgets what the former user was allowed to see. */
  empty(): void {
    this.#table.removeAll();
    this.#passOn('loading');
  }

  /** @internal */
  end(error: SinewError | undefined): void {
    if (this.get().state === 'closed') return;

    this.#link?.send({ type: 'CloseView', view: this.#number });
    this.#forget();
    this.#owner.all.delete(this);
    this.#stopExpiry();
    this.#stopListening();

    if (error?.code === 'denied') {
      this.#table.removeAll();
      this.#takeDifferences(false);
    }
    this.#table.clear();

    for (const loop of this.#loops) {
      if (error) loop.end(error);
      else void loop.close();
    }
    this.#cell.set(new MapSnapshot(this.#entries, 'closed', error));
    this.#owner.connection.changed.wake();
  }

  async #waitFor(states: readonly State[], { timeout = Infinity, signal }: Timed): Promise<void> {
    const isReached = (): boolean => {
      const { state, error } = this.get();
      if (state === 'closed') throw error ?? new SinewError('closed', 'the view is closed');
      return states.includes(state);
    };
    await this.#owner.connection.changed.wait(isReached, { until: now() + checkTimeout('timeout', timeout), signal });
  }

  #forget(): void {
    this.#owner.byNumber.delete(this.#number);
    this.#link = undefined;
    this.#number = 0;
    this.#isListed = false;
    this.#stopRetry();
  }

  #interrupt(): void {
    this.#table.interrupt();
    if (this.get().state === 'live') this.#show('stale');
  }

  #fail(error: SinewError): void {
    const source = this.#source;
    const subject = source.type === 'Presence' ? `presence under "${source.prefix}"` : source.pattern;

    // A page that only listens for snapshots has no operation that could fail.
    this.end(error);
    this.#owner.connection.warn(new SinewError(error.code, `the view of ${subject} has ended: ${error.message}`));
  }

  /** The first list is shown only when it has ended. */
  #show(state: State): void {
    if (state !== 'loading') this.#passOn(state);
  }

  /** Passes the table's differences on. One snapshot for each frame keeps a burst of changes cheap. */
  #passOn(state: State): void {
    const shown = this.get();
    if (shown.state === 'closed') return;

    this.#scheduleExpiry();
    if (state === shown.state && this.#table.differences.size === 0) return;

    this.#takeDifferences(state === 'live');

    // This comes last, because a listener may close the view.
    this.#cell.set(new MapSnapshot(this.#entries, state));
  }

  #takeDifferences(isComplete: boolean): void {
    const { differences } = this.#table;
    for (const [key, { after }] of differences) {
      this.#entries = after ? this.#entries.with(key, after.entry) : this.#entries.without(key);
    }
    for (const loop of this.#loops) loop.add(differences, isComplete);
    differences.clear();
  }

  #scheduleExpiry(): void {
    const { due } = this.#table;
    if (due >= this.#expiry) return;

    this.#stopExpiry();
    this.#expiry = due;
    this.#stopExpiry = this.#owner.connection.alarms.at(due, () => {
      this.#expiry = Infinity;
      this.#table.expire();
      this.#show(this.get().state);
    });
  }
}

/** @internal The live views of a client. */
export class Views implements Part {
  static readonly key = 'Views';

  readonly all = new Set<LiveView<unknown>>();
  readonly byNumber = new Map<number, LiveView<unknown>>();
  #last = 0;

  constructor(readonly connection: Connection) {
    const { byNumber } = this;
    useAllMessages(connection.config.codec);
    connection.parts.add(this);
    connection.onControl('ViewEvents', ({ view, events }) => byNumber.get(view)?.received(events));
    connection.onControl('ViewEnded', ({ view, refusal }) => byNumber.get(view)?.ended(refusal));
  }

  /** Gives a view a new number, because events may still arrive under its former one. */
  register(view: LiveView<unknown>): number {
    do this.#last = (this.#last % MAX_U32) + 1;
    while (this.byNumber.has(this.#last));

    this.byNumber.set(this.#last, view);
    return this.#last;
  }

  up(): void {
    for (const view of this.all) view.open();
  }

  loggedOut(): void {
    for (const view of this.all) view.empty();
  }

  down(): void {
    for (const view of this.all) view.suspend();
  }

  closed(error: SinewError | undefined): void {
    for (const view of this.all) view.end(error);
  }
}
