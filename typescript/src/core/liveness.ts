import { SinewError } from '../errors.js';
import { nothing } from './abort.js';
import { type Alarms, now } from './alarms.js';
import type { Link } from './link.js';

/** A timer that is later than this shows that the program was frozen or throttled, and may have unread messages. */
const LATE = 1000;

/** In a hidden tab every timer is late. So after this many unanswered probes, lateness is no excuse. */
const MAX_PROBES = 3;

/** On a slow link, the node's ping may wait behind this much traffic. The client then sends a pong unasked. */
const HEARTBEAT_BYTES = 16 << 10;
const HEARTBEAT_INTERVAL = 1000;

/** Ends a link whose node has gone silent. */
export class Liveness {
  readonly #link: Link;
  readonly #alarms: Alarms;
  readonly #timeout: number;
  #stopTimer = nothing;
  #hasHeard = false;
  #probes = 0;

  /** How much had been queued and transmitted at the last probe. */
  #queued = 0;
  #transmitted = 0;

  #lastHeartbeat = now();
  #bytes = 0;

  constructor(link: Link, alarms: Alarms, timeout: number) {
    this.#link = link;
    this.#alarms = alarms;
    this.#timeout = timeout;
    this.#wait();
  }

  received(bytes: number, time: number): void {
    this.#hasHeard = true;
    this.#bytes += bytes;
    if (time - this.#lastHeartbeat < HEARTBEAT_INTERVAL || this.#bytes < HEARTBEAT_BYTES) return;

    this.#link.send({ type: 'Pong', nonce: 0n });
    this.#lastHeartbeat = time;
    this.#bytes = 0;
  }

  /** Asks for a sign of life now, unless a probe is already unanswered. */
  probe(): void {
    if (this.#hasHeard || this.#probes === 0) this.#ask(1);
  }

  stop(): void {
    this.#stopTimer();
  }

  #ask(probes: number): void {
    this.#probes = probes;
    this.#queued = this.#link.sent;
    this.#transmitted = this.#link.transmitted;

    // The node answers this at once, whereas a ping would wait behind blocked publishes.
    this.#link.send({ type: 'Unwatch', request: 0 });
    this.#wait();
  }

  #wait(): void {
    const due = now() + this.#timeout;
    this.#hasHeard = false;
    this.#stopTimer();
    this.#stopTimer = this.#alarms.at(due, () => {
      this.#check(now() - due > LATE);
    });
  }

  #check(isLate: boolean): void {
    // A probe that waits behind a large upload cannot have been answered.
    const isUploading = this.#transmitted < this.#queued && this.#link.transmitted > this.#transmitted;

    if (this.#hasHeard) {
      this.#probes = 0;
      this.#wait();
    } else if (this.#probes === 0 || isUploading) {
      this.#ask(1);
    } else if (isLate && this.#probes < MAX_PROBES) {
      this.#ask(this.#probes + 1);
    } else {
      this.#link.end(new SinewError('connection', `the node has not answered for ${this.#timeout} ms`));
    }
  }
}
