import { nothing } from '../core/abort.js';
import type { Connection } from '../core/connection.js';
import type { Link } from '../core/link.js';
import { Queue } from '../core/queue.js';
import { ARRAYS, BYTES, type Packed, TEXT } from '../encode.js';
import { forNode } from '../payload.js';
import { concat, detached, EMPTY, type Id } from '../wire/bytes.js';
import {
  type CallerFrame,
  END,
  END_ITEM,
  MARK_SHIFT,
  MAX_CHUNK,
  MAX_LARGE_CHUNK,
  writeCallerFrame,
} from '../wire/calls.js';
import type { Items } from './items.js';

/** A node may reduce a window to 64 KiB, so a higher threshold for returning credit might never be reached. */
const GRANT_BYTES = 32 << 10;

export const DEFAULT_WINDOW = 256 << 10;

/** The window for large values on a fast link, and how many calls may have it. The node buffers what they allow. */
const WIDE_WINDOW = 1 << 20;
const MAX_WIDE_CALLS = 8;

/** How often the mark may change between consecutive empty items, until the reader has caught up. */
const MAX_MARK_CHANGES = 1 << 16;

export interface Item {
  readonly bytes: Uint8Array;
  readonly mark: number;
}

interface Unread extends Item {
  /** The credit to return when the item is taken. */
  readonly cost: number;

  /** Counts consecutive empty items with this mark. They cost no credit, so they must not cost memory. */
  times: number;
}

/** The argument or the result of a plain call counts as a stream of one item, unless it is nothing. */
export function asItem(bytes: Uint8Array, mark: number): Item | undefined {
  return bytes.length > 0 || mark === TEXT || mark === BYTES ? { bytes, mark } : undefined;
}

export function iterate(items: Items): Iterator<unknown, unknown> | AsyncIterator<unknown, unknown> {
  return Symbol.asyncIterator in items ? items[Symbol.asyncIterator]() : items[Symbol.iterator]();
}

/** Lets a source of items clean up. Its failure comes too late to matter. */
export function dismiss(items: ReturnType<typeof iterate> | undefined): void {
  if (items)
    new Promise((resolve) => {
      resolve(items.return?.());
    }).catch(nothing);
}

/** The data of an open call in both directions, with its flow control. Callers and providers both use it. */
export class Pipe {
  isOpen = true;

  /** It is called when something has arrived, and when the call has ended. */
  onChange = nothing;

  protected mayWiden = true;

  readonly #connection: Connection;
  readonly #side: number;
  readonly #window: number;
  #isWide = false;
  #credit: number;
  #round = 0;
  #wakeSender = nothing;

  #unread: Queue<Unread> | undefined;
  #parts: Uint8Array[] = [];
  #partBytes = 0;
  #partCost = 0;
  #unreturned = 0;
  #markChanges = 0;

  /**
   * @param side - The flag that says which side of the call this is.
   * @param credit - The bytes that this side may send at first.
   * @param window - The bytes that the other side may have in transit or unread.
   */
  constructor(
    connection: Connection,
    readonly link: Link,
    readonly call: Id,
    side: number,
    credit: number,
    window: number,
  ) {
    this.#connection = connection;
    this.#side = side;
    this.#credit = credit;
    this.#window = window;
  }

  write(frame: CallerFrame): void {
    writeCallerFrame(this.link.batch(), frame);
  }

  /** Adds a received part. Returns false if the item or the body has become too large, or too many are unread. */
  receive({ body: bytes, flags }: { body: Uint8Array; flags: number }, hasItems: boolean): boolean {
    this.#partBytes += bytes.length;
    this.#partCost += bytes.length;
    if (this.#partBytes > this.#connection.config.maxCallBytes) return false;
    if (bytes.length > 0) this.#parts.push(detached(bytes));

    if (hasItems && flags & END_ITEM) {
      const unread = (this.#unread ??= new Queue());
      const mark = flags >> MARK_SHIFT;
      const run = this.#partBytes === 0 && unread.last?.bytes.length === 0 ? unread.last : undefined;
      if (!unread.first) this.#markChanges = 0;

      if (run?.mark === mark) run.times++;
      else if (run && ++this.#markChanges > MAX_MARK_CHANGES) return false;
      else unread.push({ bytes: this.rest(), mark, cost: this.#partCost, times: 1 });
      this.#partCost = 0;
    }

    // Thin links split data frames, so a full frame of a still larger value has crossed only fast links.
    const isFast = this.link.isFast && bytes.length + +!(flags & END_ITEM) > MAX_CHUNK;
    if (!(flags & END)) this.#returnCredit(isFast ? this.#widen() : 0);
    return true;
  }

  /** Removes and returns the next whole item. */
  take(): Item | undefined {
    const item = this.#unread?.first;
    if (item && --item.times === 0) {
      this.#unread?.shift();
      this.#returnCredit(item.cost);
    }
    return item;
  }

  /** Removes and returns what has arrived after the last whole item, followed by `last`. */
  rest(last = EMPTY): Uint8Array {
    if (this.#parts.length === 0) return last;

    const parts = this.takeParts();
    if (last.length > 0) parts.push(last);
    return parts.length > 1 ? concat(parts) : (parts[0] ?? EMPTY);
  }

  /** Removes and returns what has arrived after the last whole item, without joining it. */
  takeParts(): Uint8Array[] {
    this.#partBytes = 0;
    return this.#parts.splice(0);
  }

  /** Allows the other side to send more. */
  allow(bytes: number): void {
    if (this.isOpen && bytes > 0) this.write({ type: 'Credit', flags: this.#side, call: this.call, bytes });
  }

  /** The other side allows more. */
  grant(bytes: number): void {
    this.#credit += bytes;
    this.#wakeSender();
  }

  /** Stops what is being sent, and starts again with this credit. */
  restart(credit: number): void {
    this.#round++;
    this.#credit = 0;
    this.grant(credit);
  }

  sendItem(item: Packed): Promise<boolean> {
    const [bytes, mark] = forNode(item, this.#connection.welcome);
    return this.send(bytes, END_ITEM | (mark << MARK_SHIFT));
  }

  /** Sends the bytes as credit allows, with `flags` on the last frame. Returns false if that was cut short. */
  async send(bytes: Uint8Array, flags: number): Promise<boolean> {
    // The node must know from the first part whether it has to convert arrays.
    const partFlags = flags >> MARK_SHIFT === ARRAYS ? ARRAYS << MARK_SHIFT : 0;
    const round = this.#round;
    const hasRoom = (): boolean => !this.isOpen || this.#connection.hasRoom(this.link);

    for (let at = 0; this.isOpen && round === this.#round;) {
      if (at < bytes.length && this.#credit === 0) {
        await new Promise<void>((resolve) => (this.#wakeSender = resolve));
      } else if (!hasRoom()) {
        await this.#connection.linger(hasRoom, Infinity);
      } else {
        const body = bytes.subarray(at, at + Math.min(this.#credit, this.link.isFast ? MAX_LARGE_CHUNK : MAX_CHUNK));
        at += body.length;
        this.#credit -= body.length;
        this.write({
          type: 'Data',
          flags: this.#side | (at < bytes.length ? partFlags : flags),
          call: this.call,
          body,
        });
        if (at === bytes.length) return true;
      }
    }
    return false;
  }

  close(): void {
    if (this.isOpen && this.#isWide) this.link.wideCalls--;
    this.isOpen = false;
    this.#wakeSender();
    this.onChange();
  }

  /** Returns by how much the window has grown. */
  #widen(): number {
    const { link } = this;
    const increase = Math.min(link.maxWindow, WIDE_WINDOW) - this.#window;
    if (this.#isWide || !this.mayWiden || increase <= 0 || link.wideCalls >= MAX_WIDE_CALLS) return 0;

    this.#isWide = true;
    link.wideCalls++;
    return increase;
  }

  #returnCredit(bytes: number): void {
    this.#unreturned += bytes;

    // An item may be larger than the window. So the next item to be read gets credit while it is still incomplete.
    if (!this.#unread?.first) {
      this.#unreturned += this.#partCost;
      this.#partCost = 0;
    }

    if (this.#unreturned >= Math.min(this.#window / 2, GRANT_BYTES)) {
      this.allow(this.#unreturned);
      this.#unreturned = 0;
    }
  }
}
