import { checkOptions, checkPattern, checkTopic } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable, Lifetime } from '../core/feed.js';
import { cancelled, hasCode, SinewError } from '../errors.js';
import type { RequestOf } from '../wire/streams.js';
import { checkKind, describe, ensure, ensureWritable, isLagging } from './catalog.js';
import { Managed } from './managed.js';
import { Entry, slotsOf } from './message.js';
import { type Draft, keyDraft, keyTopic, store } from './parts.js';
import { Reader, type Source } from './reader.js';
import { Session } from './session.js';
import type { PutOptions, ReadOptions } from './types.js';
import { type IsMissing, View, type Watch } from './view.js';

type LookOptions = Abortable & { readonly stale?: boolean | undefined };

/** Returns a key-value bucket by its name. Its first use creates it. */
export function bucket(client: Client, name: string): Bucket {
  return new Bucket(connectionOf(client).use(Session), 'bucket', name);
}

/** The last values of each key. A key has the form of a topic, such as `lamp.7`. */
export class Bucket extends Managed {
  #staleReads = 0;

  /**
   * How many results of this object's `get`, `keys`, `entries` and `history` may have been out of date, because the
   * bucket is a copy that lags or no leader has answered. Compare it before and after a read whose result can carry no
   * mark, such as a missing key. A `get` with `stale` does not find that out.
   */
  get staleReads(): number {
    return this.#staleReads;
  }

  /** Returns the key's value after all acknowledged writes. With `stale`, any one replica may answer. */
  async get(key: string, { stale = false, signal }: LookOptions = {}): Promise<Entry | undefined> {
    const topic = keyTopic(this.name, key);
    checkTopic(topic);
    await this.#ensure(signal);

    const page = await this.session.ask('Page', { type: 'Get', topic, stale }, this.session.within(signal));
    const [slot] = slotsOf(page);

    // In the answer to a get, this field says whether the bucket is a copy.
    const isStale = !stale && page.ackWaitMs > 0 && (await this.#checkCopy(signal));
    return slot && new Entry(slot, isStale);
  }

  /** Sets the key's value, and returns its new revision. */
  async put(key: string, value: unknown, { signal, ...options }: PutOptions & Abortable = {}): Promise<number> {
    return this.#store(keyDraft(this.name, key, value, options), signal);
  }

  /** Deletes the key, and returns the revision of that. */
  async delete(key: string, { signal, ...options }: Omit<PutOptions, 'ttl'> & Abortable = {}): Promise<number> {
    return this.#store(keyDraft(this.name, key, undefined, options, true), signal);
  }

  /** Returns the current values of the keys that match, sorted by key. With `stale`, it needs no leader. */
  async entries(pattern = '>', options: LookOptions = {}): Promise<Entry[]> {
    const latest = new Map((await this.#collect(pattern, true, options)).map((entry) => [entry.key, entry]));
    return [...latest.values()].filter((entry) => !entry.deleted).sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** Returns the keys that match and have a value, sorted. Unlike `entries`, it reads no values. */
  async keys(pattern = '>', options: Abortable = {}): Promise<string[]> {
    checkOptions(options, ['signal']);
    const keys = await this.#listKeys(checkPattern(pattern), options.signal);
    await this.#checkCopy(options.signal);
    return [...keys.keys()].sort();
  }

  /** Returns the stored revisions of a key, oldest first. The bucket's `keepLast` limits their number. */
  history(key: string, options: LookOptions = {}): Promise<Entry[]> {
    return this.#collect(key, false, options);
  }

  /** Yields the current values of the keys that match, and then each change. */
  watch(pattern = '>', options: Lifetime = {}): Reader<Entry> {
    checkOptions(options, ['signal']);
    return this.#read(pattern, true, options);
  }

  /**
   * Returns a map of the keys that match, which keeps itself current.
   *
   * @example
   * ```ts
   * bucket(client, 'settings').view('anna.>').subscribe((settings) => render(settings.get('anna.theme')?.text));
   * ```
   */
  view(pattern = '>', options: Lifetime = {}): View {
    checkOptions(options, ['signal']);
    checkPattern(pattern);
    const watch: Watch = (onChecked) => this.#read(pattern, true, {}, onChecked);
    return new View(this.session, watch, (isMissing) => this.#unreadable(pattern, isMissing), options.signal);
  }

  readonly #ensure = (signal: AbortSignal | undefined): Promise<void> =>
    ensure(this.session, 'bucket', this.name, signal);

  /** Returns whether the bucket is a copy that lags, and counts the read if so. */
  async #checkCopy(signal: AbortSignal | undefined): Promise<boolean> {
    if (!(await isLagging(this.session, this.name, signal))) return false;

    this.#staleReads++;
    const text = `a copy does not follow its origin, so ${this.name} may be out of date`;
    this.session.connection.warn(new SinewError('unavailable', text));
    return true;
  }

  async #store(draft: Draft, signal: AbortSignal | undefined): Promise<number> {
    const { connection } = this.session;
    const { user } = connection;
    await ensureWritable(this.session, 'bucket', this.name, signal);

    connection.checkUser(user);
    return store(this.session, draft, signal, ({ seq }) => seq);
  }

  /** The keys that have a value, each with its revision. */
  async #listKeys(pattern: string, signal: AbortSignal | undefined): Promise<Map<string, number>> {
    const { session, name } = this;
    await this.#ensure(signal);
    const info = await describe(session, { name }, session.within(signal), true);
    checkKind(info, 'bucket');

    const scope = { stream: name, streamId: info.id, topics: [keyTopic(name, pattern)], filtered: true };
    const start = keyTopic(name, pattern).length - pattern.length;
    const keys = new Map<string, number>();
    let after: RequestOf<'Keys'>['after'];
    do {
      const page = await session.ask('Topics', { type: 'Keys', ...scope, after }, session.within(signal));
      // The revisions of one key may span two pages.
      for (const { topic, lastSeq } of page.topics) keys.set(topic.slice(start), lastSeq);
      after = page.after;
    } while (after);
    return keys;
  }

  #read(pattern: string, currentOnly: boolean, options: ReadOptions, onChecked?: Source['onChecked']): Reader<Entry> {
    const filter = [keyTopic(this.name, checkPattern(pattern))];
    const source = {
      query: { name: this.name },
      filter,
      kind: 'bucket',
      currentOnly,
      prepare: this.#ensure,
      onChecked,
    } as const;
    return new Reader(this.session, source, options, (slot, _, isStale) => new Entry(slot, isStale));
  }

  async #collect(pattern: string, currentOnly: boolean, { stale, signal }: LookOptions): Promise<Entry[]> {
    const entries: Entry[] = [];
    const reader = this.#read(pattern, currentOnly, { follow: false, stale, signal });
    for await (const entry of reader) entries.push(entry);
    if (signal?.aborted) throw cancelled(signal);

    if (reader.isStale) this.#staleReads++;
    else if (reader.missed > 0) await this.#checkGap(pattern, currentOnly ? entries : undefined, signal);
    return entries;
  }

  /** Looks up the keys that a reader has not got, and returns those that this client cannot read, with the reason. */
  async #unreadable(pattern: string, isMissing: IsMissing, signal?: AbortSignal): Promise<Map<string, SinewError>> {
    const unreadable = new Map<string, SinewError>();
    for (const [key, revision] of await this.#listKeys(pattern, signal)) {
      try {
        if (isMissing(key, revision)) await this.get(key, { signal });
      } catch (cause) {
        if (!hasCode(cause, 'invalid-argument')) throw cause;
        unreadable.set(key, new SinewError(cause.code, `cannot read the key ${key}: ${cause.message}`, { cause }));
      }
    }
    return unreadable;
  }

  /**
   * A gap is a replaced value, or one that this client cannot read. A lookup fails for the latter.
   *
   * @param current - The current values that were read. Without them, all revisions are looked up.
   */
  async #checkGap(pattern: string, current: Entry[] | undefined, signal: AbortSignal | undefined): Promise<void> {
    const { session, name } = this;
    if (current) {
      const known = new Set(current.filter((entry) => !entry.deleted).map((entry) => entry.key));
      const [error] = (await this.#unreadable(pattern, (key) => !known.has(key), signal)).values();
      if (error) throw error;
      return;
    }

    const info = await describe(session, { name }, session.within(signal), true);
    const scope = { stream: name, streamId: info.id, topics: [keyTopic(name, pattern)], filtered: true };
    for (let through = info.lastSeq; through > 0;) {
      const head = { type: 'Latest', ...scope, through, max: 1, stale: false } as const;
      through = (await session.ask('Page', head, session.within(signal))).next;
    }
  }
}
