import { SinewError } from '../errors.js';
import { nothing } from './abort.js';
import { type Alarms, now } from './alarms.js';
import { stamp } from './clock.js';
import type { Link } from './link.js';

/** A timer that is later than this shows that the program was frozen or throttled, and may have unread messages. */
const LATE = 1000;

/** In a hidden tab every timer is late. So after this many unanswered probes, lateness is no excuse. */
const MAX_PROBES = 3;

/** On a slow link, the node's ping may wait behind this much traffic. The client then sends a pong unasked. */
const HEARTBEAT_BYTES = 16 << 10;
const HEARTBEAT_INTERVAL = 1000;

/** The numbers of probes count down from here, and those of watches up from 1. */
const FIRST_REQUEST = 0xffff_ffff;

/** Ends a link whose node has gone silent, and doubts a link after the program was frozen. */
export class Liveness {
  readonly #link: Link;
  readonly #alarms: Alarms;
  readonly #timeout: number;
  #stopTimer = nothing;
  #hasHeard = false;
  #probes = 0;

  /** The `stamp()` at which the timer is due, and the number of the probes since the last freeze. */
  #due = Infinity;
  #request = FIRST_REQUEST;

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
    if (!this.noticeFreeze() && (this.#hasHeard || this.#probes === 0)) this.#ask(1);
  }

  /** A node closes the link of a silent client, such as a serverless function between two invocations. */
  noticeFreeze(): boolean {
    if (stamp() - this.#due <= LATE || (!this.#hasHeard && this.#probes >= MAX_PROBES)) return false;

    this.#request--;
    this.#link.isDoubted = true;
    this.#ask(this.#hasHeard ? 1 : this.#probes + 1);
    return true;
  }

  /** Any other frame may have lain in the socket since before the node has closed it. */
  answered(request: number): void {
    if (request === this.#request) this.#link.isDoubted = false;
  }

  stop(): void {
    this.#due = Infinity;
    this.#stopTimer();
  }

  #ask(probes: number): void {
    this.#probes = probes;
    this.#queued = this.#link.sent;
    this.#transmitted = this.#link.transmitted;

    this.#wait();

    // The node answers this at once, whereas a ping would wait behind blocked publishes.
    this.#link.send({ type: 'Unwatch', request: this.#request });
  }

  #wait(): void {
    this.#due = stamp() + this.#timeout;
    this.#hasHeard = false;
    this.#stopTimer();
    this.#stopTimer = this.#alarms.after(this.#timeout, () => {
      this.#check();
    });
  }

  #check(): void {
    if (this.noticeFreeze()) return;

    // A probe that waits behind a large upload cannot have been answered.
    const isUploading = this.#transmitted < this.#queued && this.#link.transmitted > this.#transmitted;

    if (this.#hasHeard && !this.#link.isDoubted) {
      this.#probes = 0;
      this.#wait();
    } else if (this.#hasHeard || this.#probes === 0 || isUploading) {
      this.#ask(1);
    } else {
      this.#link.end(new SinewError('connection', `the node has not answered for ${this.#timeout} ms`));
    }
  }
}
