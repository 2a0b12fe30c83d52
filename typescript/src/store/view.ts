import { nothing, onAbort } from '../core/abort.js';
import type { Part } from '../core/connection.js';
import { Resource } from '../core/feed.js';
import { Cell, type Observable } from '../core/observable.js';
import type { SinewError } from '../errors.js';
import { Entries } from '../views/entries.js';
import { MapSnapshot } from '../views/snapshot.js';
import { isUnreachable } from './errors.js';
import type { Entry } from './message.js';
import type { Reader, Source } from './reader.js';
import { Removals } from './removals.js';
import type { Session } from './session.js';

/** @internal */
export type Watch = (onChecked: Source['onChecked']) => Reader<Entry>;

/** @internal Whether a reader has passed this revision without getting it. */
export type IsMissing = (key: string, revision: number) => boolean;

/** @internal Returns those of the missing keys that this client cannot read, with the reason. */
type FindUnreadable = (isMissing: IsMissing) => Promise<Map<string, SinewError>>;

/** The current entries of some keys, by key. A snapshot never changes. */
export interface Snapshot extends ReadonlyMap<string, Entry> {
  /** It has no entries while it is `'loading'`, and may be out of date while it is `'stale'`. `'closed'` is final. */
  readonly state: 'loading' | 'live' | 'stale' | 'closed';

  /** Why the view has closed, unless the application has closed it. Or why a `'stale'` view lacks a key. */
  readonly error?: SinewError | undefined;
}

/**
 * A copy of some keys of a bucket that keeps itself current. After a logout or a change of the user, the view is emptied,
 * and is `'loading'` again. A view that ends with the error `'denied'` is emptied too.
 */
export class View extends Resource implements Observable<Snapshot> {
  /** Returns the current snapshot, which is the same object until something changes. */
  readonly get: () => Snapshot;

  /** Calls `listener` with the current snapshot, and after each change. Returns a function that unsubscribes. */
  readonly subscribe: (listener: (snapshot: Snapshot) => void) => () => void;

  readonly #cell: Cell<Snapshot>;
  readonly #findUnreadable: FindUnreadable;
  readonly #parts: Set<Part>;
  readonly #part: Part = {
    loggedOut: () => {
      void this.#reader?.close();
      this.#reader = undefined;
      if (this.get().state !== 'loading') this.#show(noEntries(), 'loading');
    },
  };

  #shown = noEntries();

  /** Absent if it has read for a former user, and the next one has not begun. */
  #reader: Reader<Entry> | undefined;
  #stopListening = nothing;

  /** @internal */
  constructor(session: Session, watch: Watch, findUnreadable: FindUnreadable, signal: AbortSignal | undefined) {
    super();
    const { connection } = session;
    this.#cell = new Cell<Snapshot>(new MapSnapshot(this.#shown, 'loading'), connection.listenerFailed);
    this.#findUnreadable = findUnreadable;
    this.get = this.#cell.get;
    this.subscribe = this.#cell.subscribe;
    this.#parts = connection.parts.add(this.#part);

    this.#follow(session, watch).then(
      () => this.close(),
      (error: unknown) => {
        this.#end(error as SinewError);
        connection.warn(error as SinewError);
      },
    );

    if (signal?.aborted) void this.close();
    else this.#stopListening = onAbort(signal, () => void this.close());
  }

  async close(): Promise<void> {
    this.#end(undefined);
    await this.#reader?.close();
  }

  #end(error: SinewError | undefined): void {
    this.#stopListening();
    this.#parts.delete(this.#part);
    this.#show(error?.code === 'denied' ? noEntries() : this.#shown, 'closed', error);
  }

  #show(entries: Entries<Entry>, state: Snapshot['state'], error?: SinewError): void {
    if (this.get().state === 'closed') return;
    this.#shown = entries;
    this.#cell.set(new MapSnapshot(entries, state, error));
  }

  async #follow(session: Session, watch: Watch): Promise<void> {
    // Deletions may be among the missed changes, so only reading everything again gives the right keys.
    while (await this.#copy(session, watch)) {
      if (this.get().state === 'live') this.#show(this.#shown, 'stale');
      if (this.get().state === 'closed') return;
    }
  }

  /** Returns whether the keys have to be read again. */
  async #copy(session: Session, watch: Watch): Promise<boolean> {
    let entries = noEntries();
    let isComplete = false;
    let isStale = false;
    let mustReload = false;
    let hasGap = false;
    let mayHaveDeleted = false;
    let unreadable = new Map<string, SinewError>();

    const show = (): void => {
      // One snapshot for each page keeps a burst of changes cheap.
      if (!isComplete || !reader.isDrained || reader !== this.#reader) return;

      const [error] = unreadable.values();
      this.#show(entries, isStale || error ? 'stale' : 'live', error);
    };

    const current = (): Iterable<Entry> => entries.walk(({ value }) => value);
    const removals = new Removals(session, current, (removed, hasOlderValues) => {
      for (const { key } of removed) entries = entries.without(key);
      mustReload = hasOlderValues;
      if (mustReload) void reader.close();
      else show();
    });

    const reader = watch(removals.check);
    this.#reader = reader;

    for await (const event of reader.events()) {
      if (event.type === 'lagged') {
        if (isComplete) return true;
        hasGap = true;
        mayHaveDeleted ||= entries.size > 0;
      } else if (event.type === 'message') {
        removals.added(event);
        unreadable.delete(event.key);
      } else if (event.type === 'caught-up' && hasGap) {
        const found = await this.#explainGap(reader, entries);
        // An unreadable key would leave the same gap each time. `removals` then finds the keys that were deleted in it.
        if (!found || (mayHaveDeleted && found.size === 0)) return true;

        unreadable = found;
        for (const [key, error] of found) {
          entries = entries.without(key);
          session.connection.warn(error);
        }
      }

      if (event.type === 'message' && event.deleted) entries = entries.without(event.key);
      else if (event.type === 'message') entries = entries.with(event.key, event);
      else if (event.type === 'caught-up') isComplete = true;
      else if (event.type !== 'lagged') isStale = event.type === 'stale';

      show();
    }
    return reader !== this.#reader || mustReload;
  }

  /** A gap is a removed value, or one that this client cannot read. Returns the latter, unless it cannot find out now. */
  async #explainGap(reader: Reader<Entry>, entries: Entries<Entry>): Promise<Map<string, SinewError> | undefined> {
    const { nextSeq } = reader;
    try {
      return await this.#findUnreadable(
        (key, last) => last < nextSeq && last > (entries.find(key)?.value.revision ?? 0),
      );
    } catch (error) {
      if (isUnreachable(error) || !reader.isOpen) return undefined;
      throw error;
    }
  }
}

function noEntries(): Entries<Entry> {
  return Entries.empty('as added');
}
