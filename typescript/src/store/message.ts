import { BaseMessage } from '../topics/message.js';
import { detached } from '../wire/bytes.js';
import { entryEnd } from '../wire/runs.js';
import type { ResponseOf, StoredRun } from '../wire/streams.js';

/** @internal A message of a page. */
export interface Slot {
  readonly run: StoredRun;
  readonly seq: number;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

/** @internal */
export function slotsOf({ runs, entries }: ResponseOf<'Page'>): Slot[] {
  const slots: Slot[] = [];
  let at = 0;
  for (const run of runs) {
    const end = at + run.bytes;
    for (let seq = run.firstSeq; at < end; seq++) {
      // An application may keep a few messages of each page, which must not keep their pages alive.
      const bytes = detached(entries.subarray(at, (at = entryEnd(entries, at))));
      slots.push({ run, seq, bytes });
    }
    if (at !== end || end > entries.length) throw new RangeError('a page does not hold the messages that it lists');
  }
  return slots;
}

/** A message from a stream, a bucket or a queue. */
export abstract class Recorded extends BaseMessage {
  /** Its number in its stream. */
  readonly seq: number;

  /** @internal */
  protected readonly run: StoredRun;

  /** @internal */
  constructor({ run, seq, bytes }: Slot) {
    super(run.label.topic, bytes, 0);
    this.seq = seq;
    this.run = run;
  }

  /** When it was stored, by the store's clock. */
  get time(): Date {
    return new Date(this.run.timeMs);
  }

  /** The id of the client that has stored it. */
  get publisher(): string {
    return this.run.label.publisher;
  }

  /** The headers `Nats-Expected-*` are left out. They would make a write fail that passes the message on. */
  override get rawHeaders(): [string, Uint8Array][] {
    return super.rawHeaders.filter(([key]) => !/^nats-expected-/i.test(key));
  }
}

/** A message that a reader yields. */
export class StoredMessage extends Recorded {
  readonly #incarnation: string;

  /** @internal */
  constructor(slot: Slot, incarnation: string) {
    super(slot);
    this.#incarnation = incarnation;
  }

  /** Save this text, and pass it as `from` to go on after this message. It is the same as the id of an HTTP event. */
  get position(): string {
    return `${this.seq}${this.#incarnation}`;
  }
}

/** One revision of a key. */
export class Entry extends Recorded {
  /** Whether the key may have a newer value: the bucket is a copy that lags, or a listing or a watch has no leader. */
  readonly isStale: boolean;

  /** @internal */
  constructor(slot: Slot, isStale = false) {
    super(slot);
    this.isStale = isStale;
  }

  /** The key, without the name of its bucket. */
  get key(): string {
    return this.topic.slice(this.topic.indexOf('.', '$kv.'.length) + 1);
  }

  /** It increases with every change in the bucket. */
  get revision(): number {
    return this.seq;
  }

  /** Whether the key was deleted or has expired. That occurs only in a watch or a history. */
  get deleted(): boolean {
    return this.run.label.deleted;
  }
}
