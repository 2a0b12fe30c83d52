import { now } from '../core/alarms.js';
import type { Link } from '../core/link.js';
import { Queue } from '../core/queue.js';
import { type DeliveredRun, entryEnd } from '../wire/runs.js';
import { Message } from './message.js';
import type { Lagged, Resumed } from './types.js';

/** With the policy latest, unread messages are replaced once the first has waited this long. A burst loses nothing. */
const BEHIND_MS = 50;

const RESUMED: Resumed = { type: 'resumed' };

/** @internal A run with the part of it that the application has taken. */
export interface Unread {
  readonly type: 'run';
  readonly run: DeliveredRun;
  readonly link: Link;
  readonly expiry: number | undefined;
  at: number;
  taken: number;

  /** With the policy latest, it is a single message: its topic with the header `key`, and when its place was taken. */
  readonly key?: string;
  readonly since?: number;

  /** The gaps of unknown size before it. No message may move ahead of one. */
  readonly resumptions?: number;
}

/** @internal The unread messages of a subscription, and the notices of its gaps. */
export class Inbox {
  readonly #queue = new Queue<Unread | Lagged | Resumed>();
  readonly #capacity: number;
  readonly #onReplaced: ((old: Unread) => void) | undefined;
  #bytes = 0;

  /** With the policy latest: the newest unread message of each key, and the count for the next notice. */
  readonly #newest = new Map<string | undefined, Unread>();
  #missed = 0;
  #resumptions = 0;

  /** A message follows each such notice, or a slow loop would get nothing but notices. */
  #owesMessage = false;

  /** The capacity is in bytes. Only the policy latest has `onReplaced`. */
  constructor(capacity: number, onReplaced?: (old: Unread) => void) {
    this.#capacity = capacity;
    this.#onReplaced = onReplaced;
  }

  get first(): Unread | Lagged | Resumed | undefined {
    return this.#queue.first;
  }

  /** A single message always fits, so that the next one can replace it. */
  get hasRoom(): boolean {
    return this.#bytes <= this.#capacity || this.#queue.length < 2;
  }

  /** A replacement `inPlace` keeps the place of the old message, so that a busy key gets its turn. */
  add(run: DeliveredRun, link: Link, inPlace: boolean): void {
    const whole: Unread = { type: 'run', run, link, expiry: link.clock.expiry, at: run.start, taken: 0 };
    this.#bytes += run.bytes.length - run.start;
    if (!this.#onReplaced) {
      this.#queue.push(whole);
      return;
    }

    const resumptions = this.#resumptions;
    for (let at = run.start, taken = 0; taken < run.messages; taken++) {
      const bytes = run.bytes.subarray(0, entryEnd(run.bytes, at));
      const header = new Message(run, at, taken).rawHeaders.find(([name]) => name === 'key');
      const key = `${run.topic} ${header?.[1].join() ?? ''}`;
      const single = { ...whole, run: { ...run, bytes, messages: taken + 1 }, at, taken, key, resumptions };
      at = bytes.length;

      const old = this.#newest.get(key);
      if (inPlace && old?.resumptions === resumptions && this.#isBehind()) {
        this.#countReplaced(old);
        Object.assign(old, single);
      } else {
        const unread = { ...single, since: now() };
        this.#newest.set(key, unread);
        this.#queue.push(unread);
      }
    }
    this.#skipSuperseded();
  }

  /** Notes a gap, whose size is unknown if it is 0. Adjacent notices are merged, so they cannot pile up. */
  addGap(missed: number): void {
    const { last } = this.#queue;
    if (missed === 0) {
      this.#resumptions++;
      if (last !== RESUMED) this.#queue.push(RESUMED);
    } else if (this.#onReplaced) this.#missed += missed;
    else if (last?.type === 'lagged') Object.assign(last, { missed: last.missed + missed });
    else this.#queue.push({ type: 'lagged', missed });
  }

  /** Takes the notice that is next, if there is one. Call it before each message. */
  takeNotice(): Lagged | Resumed | undefined {
    this.#skipSuperseded();

    const { first } = this.#queue;
    const missed = this.#owesMessage || first === RESUMED ? 0 : this.#missed;
    this.#missed -= missed;
    this.#owesMessage = missed > 0 && first !== undefined;
    if (missed > 0) return { type: 'lagged', missed };
    if (first?.type === 'run') return undefined;

    this.#shift();
    return first;
  }

  /** Takes the first run's messages up to the offset `end`. */
  takeMessages(unread: Unread, messages: number, end: number): void {
    this.#bytes -= end - unread.at;
    unread.taken += messages;
    unread.at = end;
    if (unread.taken === unread.run.messages) this.#shift();
  }

  /** Each link brings a new window. So what the earlier links have brought beyond the capacity becomes a gap. */
  trim(): void {
    let missed = 0;
    let hasResumed = false;
    while (this.#bytes > this.#capacity) {
      const oldest = this.#shift();
      if (oldest?.type === 'run') {
        this.#bytes -= oldest.run.bytes.length - oldest.at;
        missed += oldest.run.messages - oldest.taken;
      } else if (oldest?.type === 'lagged') {
        missed += oldest.missed;
      } else {
        hasResumed = true;
      }
    }

    if (hasResumed) this.#queue.unshift(RESUMED);
    if (missed > 0) this.#queue.unshift({ type: 'lagged', missed });
  }

  clear(): void {
    this.#queue.clear();
    this.#newest.clear();
    this.#bytes = this.#missed = 0;
  }

  #shift(): Unread | Lagged | Resumed | undefined {
    const first = this.#queue.shift();
    if (first?.type === 'run' && first.key && this.#newest.get(first.key) === first) this.#newest.delete(first.key);
    return first;
  }

  /** Replacing also begins at half the capacity, because no newer message arrives once the credit has stopped. */
  #isBehind(): boolean {
    const since = (this.#queue.first as Unread | undefined)?.since ?? 0;
    return this.#bytes > this.#capacity / 2 || now() - since >= BEHIND_MS;
  }

  /** If the loop is behind, drops the first messages whose key has a newer one further back. */
  #skipSuperseded(): void {
    if (!this.#onReplaced || !this.#isBehind()) return;

    for (let old = this.first; old?.type === 'run' && this.#newest.get(old.key) !== old; old = this.first) {
      this.#shift();
      this.#countReplaced(old);
    }
  }

  #countReplaced(old: Unread): void {
    this.#bytes -= old.run.bytes.length - old.at;
    this.#missed++;
    this.#onReplaced?.(old);
  }
}
