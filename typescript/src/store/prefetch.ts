import { nothing } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import type { Link } from '../core/link.js';
import type { Lease } from './lease.js';
import type { Slot } from './message.js';

/** A worker fetches about as many jobs as it starts in this time. More would wait here while other workers are idle. */
const PREFETCH_TIME = 50;

/** A pull asks for at most this many times the jobs that were started of the last page. */
const MAX_GROWTH = 4;

/** How long fetched jobs wait for their start, unless that is over a quarter of `ackWait`. Nothing renews them. */
const HOLD_TIME = 250;

/** The jobs that a worker has fetched and not started. They go back after a short time, and that uses no attempt. */
export class Prefetched {
  readonly #connection: Connection;
  readonly #lease: Lease;
  readonly #limit: number;

  /** The next job is the last. */
  #slots: Slot[] = [];
  #link: Link | undefined;
  #until = 0;
  #stopTimer = nothing;

  /** When the last page has arrived, and how many of its jobs have started. */
  #pageAt = 0;
  #started = 0;

  /** How many of the next jobs are not fetched in advance, because last attempts are among them. */
  #plainJobs = 0;

  constructor(connection: Connection, lease: Lease, limit: number) {
    this.#connection = connection;
    this.#lease = lease;
    this.#limit = lease.maxDeliveries === 1 ? 1 : limit;
  }

  /** Returns how many jobs the next pull asks for. `room` is how many can start at once. */
  nextPull(room: number): number {
    if (this.#plainJobs > 0) {
      this.#plainJobs -= room;
      return room;
    }

    const growth = Math.min(PREFETCH_TIME / (now() - this.#pageAt), MAX_GROWTH);
    return Math.max(Math.min(Math.floor(this.#started * growth), this.#limit), room);
  }

  /** Keeps the rest of a page that has just arrived, of which `started` jobs have started at once. */
  hold(slots: Slot[], started: number, ackWait: number): void {
    this.#slots = slots.reverse();
    this.#link = this.#connection.link;
    this.#pageAt = now();
    this.#started = started;
    this.#until = this.#pageAt + Math.min(HOLD_TIME, ackWait / 4);

    // A crash fails all jobs that a worker holds, so none may wait here on its last attempt. The store sees to that,
    // unless JetStream has created the consumer.
    if (slots.some(({ run }) => run.deliveries >= this.#lease.maxDeliveries)) {
      this.#plainJobs = slots.length;
      this.giveBack();
    } else if (slots.length > 0) {
      this.#stopTimer = this.#connection.alarms.at(this.#until, this.giveBack);
    }
  }

  /** The next job to start, if it is certain that this worker still has it. */
  take(): Slot | undefined {
    // The timer is late after a handler that has blocked. And a node delivers the jobs of a lost link again.
    if (now() >= this.#until || this.#link?.hasEnded !== false) this.giveBack();

    const slot = this.#slots.pop();
    if (slot) this.#started++;
    if (this.#slots.length === 0) this.#stopTimer();
    return slot;
  }

  readonly giveBack = (): void => {
    this.#stopTimer();
    const seqs = this.#slots.splice(0).map(({ seq }) => seq);
    if (seqs.length > 0) this.#lease.giveBack(seqs.reverse());
  };
}
