import { now } from '../core/alarms.js';
import { Message } from '../topics/message.js';
import { Writer } from '../wire/bytes.js';
import type { Variant } from '../wire/layout.js';
import { ENTRY_HEADER_BYTES, entryEnd, RETAINED } from '../wire/runs.js';
import type { ViewEvent } from '../wire/views.js';
import { type Row, Table } from './table.js';

/** A delivered run has the publisher's instance and key before its entries. */
const ORIGIN_BYTES = 40;

type Head = Variant<ViewEvent, 'Value'>;

interface ValueRow extends Row<Message> {
  /** When the value was set. It is 0 for a value that only one node has. */
  readonly time: bigint;
}

/** A value whose parts are arriving. */
interface Arriving {
  readonly head: Head;
  readonly until: number;
  readonly parts: Uint8Array[];
  left: number;
}

/** @internal The entries of a view of retained values. */
export class Values extends Table<Message, ValueRow> {
  /** The topics of which the node has sent an older value than an earlier node. */
  readonly #older = new Set<string>();
  #arriving: Arriving | undefined;

  override get isComplete(): boolean {
    return this.isNodeComplete && this.#older.size === 0;
  }

  apply(event: ViewEvent): void {
    if (event.type === 'Part' && this.#arriving) this.#collect(this.#arriving, event.bytes);
    else if (event.type === 'Value' && !this.#arriving) this.#begin(event);
    else if (event.type === 'Deleted') this.#deleted(event.topic, event.time);
    else if (event.type !== 'State') throw new RangeError(`a view of values has the unexpected event ${event.type}`);
    else if (event.isComplete) this.#completed();
  }

  override interrupt(): void {
    super.interrupt();
    this.#dropArriving();
    this.#older.clear();
  }

  override clear(): void {
    super.clear();
    this.#older.clear();
    this.#arriving = undefined;
  }

  #begin(head: Head): void {
    const until = head.ttlMs > 0 ? now() + head.ttlMs : Infinity;
    this.#arriving = { head, until, parts: [], left: head.len };
  }

  #collect(arriving: Arriving, part: Uint8Array): void {
    if (part.length > arriving.left) throw new RangeError('a value is longer than it says');

    arriving.parts.push(part);
    arriving.left -= part.length;
    this.bytes += part.length;
    if (arriving.left > 0) return;

    this.#dropArriving();
    this.#received(arriving.head.topic, rowOf(arriving));
  }

  #received(topic: string, row: ValueRow): void {
    if (this.#isBehind(topic, row.time)) {
      this.#older.add(topic);
    } else {
      this.#older.delete(topic);
      this.set(topic, row);
    }
  }

  #deleted(topic: string, time: bigint): void {
    this.#older.delete(topic);
    if (this.isNodeComplete || !this.#isBehind(topic, time)) this.set(topic, undefined);
  }

  /** Only now does the absence of a value mean that the value is deleted. */
  #completed(): void {
    for (const [topic, row] of this.rows) {
      if (!row.isConfirmed && !this.#older.has(topic)) this.set(topic, undefined);
    }
  }

  /** Whether an earlier node has shown a later change of the topic. A complete view has only confirmed entries. */
  #isBehind(topic: string, time: bigint): boolean {
    const row = this.rows.get(topic);
    return row?.isConfirmed === false && time !== 0n && time < row.time;
  }

  #dropArriving(): void {
    if (this.#arriving) this.bytes -= this.#arriving.head.len - this.#arriving.left;
    this.#arriving = undefined;
  }
}

function rowOf({ head, until, parts }: Arriving): ValueRow {
  const { topic, time, publisher, instance, seq, len } = head;

  // The message gets a buffer of its own, so it keeps no frame alive.
  const out = new Writer(ORIGIN_BYTES + len).u64(instance).bytes(publisher);
  for (const part of parts) out.bytes(part);

  const bytes = out.take() as Uint8Array<ArrayBuffer>;
  if (len < ENTRY_HEADER_BYTES || entryEnd(bytes, ORIGIN_BYTES) !== bytes.length) {
    throw new RangeError('a value does not hold one message');
  }

  const run = { flags: RETAINED, topic, messages: 1, firstSeq: seq, subscription: 0, ack: 0 };
  const entry = new Message({ ...run, bytes, start: ORIGIN_BYTES }, ORIGIN_BYTES, 0);
  const version = `${time} ${instance} ${seq} ${String.fromCharCode(...publisher)}`;
  return { entry, version, bytes: topic.length + len, isConfirmed: true, until, time };
}
