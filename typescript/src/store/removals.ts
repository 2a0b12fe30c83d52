import { now } from '../core/alarms.js';
import type { Info, RequestOf } from '../wire/streams.js';
import { listTopics } from './catalog.js';
import type { Entry } from './message.js';
import type { Session } from './session.js';

/** Each further page of keys delays the next comparison by this much, so a large view costs no more than a small one. */
const PAUSE_PER_PAGE = 5000;

/**
 * Finds the entries of a view that the bucket no longer shows. A purge, a limit or a new `deny` removes keys without
 * storing a deletion, so no reader is told. This compares the view with the bucket's list of keys instead.
 */
export class Removals {
  readonly #session: Session;
  readonly #entries: () => Iterable<Entry>;
  readonly #onRemoved: (entries: Entry[], hasOlderValues: boolean) => void;

  /** How many messages the bucket had lost in all, and its last number, when the last comparison began. */
  #removed: number | undefined;
  #through = 0;

  #narrowings = 0;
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

  /** Compares, unless the bucket has lost no message and the client no permission since the last time. */
  readonly check = ({ messages, lastSeq }: Info, fetch: RequestOf<'Fetch'>, signal: AbortSignal): void => {
    const mayBeDenied = this.#session.narrowings !== this.#narrowings;
    if ((lastSeq - messages === this.#removed && !mayBeDenied) || now() < this.#notBefore) return;

    this.#narrowings = this.#session.narrowings;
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
