import { now } from '../core/alarms.js';
import type { Info, RequestOf } from '../wire/streams.js';
import { listTopics } from './catalog.js';
import type { Entry } from './message.js';
import type { Session } from './session.js';

/** Each further page of keys delays the next comparison by this much, so a large view costs no more than a small one. */
const PAUSE_PER_PAGE = 5000;

/** No node tells a reader that a new `deny` hides some of its keys. So a client with a login compares this often. */
const PERMISSION_INTERVAL = 60_000;

/**
 * Finds the entries of a view that the bucket no longer has. A purge or a limit removes keys without storing a
 * deletion, so no reader is told. This compares the view with the bucket's list of keys instead.
 */
export class Removals {
  readonly #session: Session;
  readonly #entries: () => Iterable<Entry>;
  readonly #onRemoved: (entries: Entry[], hasOlderValues: boolean) => void;

  /** How many messages the bucket had lost in all, and its last number, when the last comparison began. */
  #removed: number | undefined;
  #through = 0;

  #comparedAt = 0;
  #notBefore = 0;

  /** @param onRemoved - `hasOlderValues` says that the history of one of these keys has been spared. */
  constructor(
    session: Session,
    entries: () => Iterable<Entry>,
    onRemoved: (entries: Entry[], hasOlderValues: boolean) => void,
  ) {
    this.#session = session;
    this.#entries = entries;
    this.#onRemoved = onRemoved;
  }

  /** An entry that was on its way during a comparison may have been removed before it. */
  added({ revision }: Entry): void {
    if (revision <= this.#through) this.#removed = undefined;
  }

  /** Compares, unless the bucket has lost no message since the last time and no permission is due for a check. */
  readonly check = ({ messages, lastSeq }: Info, fetch: RequestOf<'Fetch'>, signal: AbortSignal): void => {
    const mayBeDenied = this.#session.connection.config.secret && now() - this.#comparedAt >= PERMISSION_INTERVAL;
    if ((lastSeq - messages === this.#removed && !mayBeDenied) || now() < this.#notBefore) return;

    this.#comparedAt = now();
    this.#removed = lastSeq - messages;
    this.#through = lastSeq;
    this.#notBefore = Infinity;
    this.#compare(fetch, signal).catch(() => {
      // The reader reports an outage or a removed bucket itself. The next check tries again.
      this.#removed = undefined;
      this.#notBefore = 0;
    });
  };

  async #compare(fetch: RequestOf<'Fetch'>, signal: AbortSignal): Promise<void> {
    const session = this.#session;
    const { lastSeqs, pages } = await listTopics(session, fetch, Number.MAX_SAFE_INTEGER, () => session.within(signal));
    this.#notBefore = now() + (pages - 1) * PAUSE_PER_PAGE;

    // A newer entry may have been stored after its key was listed.
    const isRemoved = ({ topic, revision }: Entry): boolean =>
      revision <= this.#through && (lastSeqs.get(topic) ?? 0) < revision;

    const removed = [...this.#entries()].filter(isRemoved);
    const hasOlderValues = removed.some(({ topic }) => lastSeqs.has(topic));
    if (removed.length > 0 && !signal.aborted) this.#onRemoved(removed, hasOlderValues);
  }
}
