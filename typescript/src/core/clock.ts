// Lets a time to live cover the wait in the link. The protocol reference explains the rules, under "Time to live".

import { now } from './alarms.js';
import type { ControlOf } from '../wire/control.js';

type Timing = ControlOf<'Timing'>['timing'];

/** The pause between an answer and the next question: after a message with a time to live, and before the first one. */
const ASK_IN_USE = 1000;
const ASK_UNUSED = 60_000;

/** An answer that follows fewer bytes than this has not waited behind the link's own traffic. */
const QUIET_BYTES = 4 << 10;

/** A longer delay counts as the link's least once it has lasted for this time and this many quiet round trips. */
const PERIOD = 30_000;
const PERIOD_ANSWERS = 3;

/** Both clocks are rounded to milliseconds. */
const ROUNDING = 2;

const MIN_SUSPEND = 500;

/* eslint-disable no-restricted-syntax -- only the copy that has made a client reads the clock for it */
let suspended = 0;
let lastLead = Infinity;
/* eslint-enable no-restricted-syntax */

/** Milliseconds that include suspends. `now()` may stop in one, and then the date gains on it. */
export function stamp(): number {
  const time = now();
  const lead = Date.now() - time;
  if (lead - lastLead > MIN_SUSPEND) suspended += lead - lastLead;
  lastLead = lead;
  return Math.floor(time + suspended);
}

/** Finds out when the runs that arrive over one link expire. */
export class LinkClock {
  /** The `stamp()` at which the next run expires. Whoever reads that run clears it. */
  expiry: number | undefined;

  readonly #send: (timing: Timing) => void;

  /** The offset between the clocks, plus the link's least delay. */
  #offset = Infinity;
  #leastRoundTrip = Infinity;

  /** The measurements that will replace the offset. */
  #periodOffset = Infinity;
  #periodBegun = stamp();
  #quietAnswers = 0;

  #pause = ASK_UNUSED;
  #askedAt = 0;
  #bytesSinceAsked = 0;

  /** `Infinity` while a question is open. */
  #answeredAt = -Infinity;

  constructor(send: (timing: Timing) => void) {
    this.#send = send;
  }

  /** Asks for the node's time, if that is due. */
  received(bytes: number): void {
    const atMs = stamp();
    this.#bytesSinceAsked += bytes;
    if (atMs - this.#answeredAt < this.#pause) return;

    this.#askedAt = atMs;
    this.#answeredAt = Infinity;
    this.#bytesSinceAsked = 0;
    this.#send({ type: 'Ask', atMs });
  }

  handle(timing: Timing): void {
    const time = stamp();
    const theirs = 'ttlMs' in timing ? timing.fromMs : timing.atMs;
    this.#offset = Math.min(this.#offset, time - theirs);
    this.#periodOffset = Math.min(this.#periodOffset, time - theirs);

    if ('ttlMs' in timing) {
      this.#pause = ASK_IN_USE;
      this.expiry = theirs + this.#offset + timing.ttlMs;
    } else if (timing.type === 'Ask') {
      this.#send({ type: 'Answer', atMs: time });
    } else {
      this.#answered(theirs, time);
    }
  }

  #answered(theirs: number, time: number): void {
    this.#answeredAt = time;
    this.#leastRoundTrip = Math.min(this.#leastRoundTrip, time - this.#askedAt);
    if (this.#bytesSinceAsked < QUIET_BYTES) this.#quietAnswers++;

    // No answer precedes its question, unless one of the clocks has jumped.
    const hasJumped = theirs + this.#offset < this.#askedAt - ROUNDING;
    if (hasJumped || (this.#quietAnswers >= PERIOD_ANSWERS && time - this.#periodBegun >= PERIOD)) {
      this.#offset = hasJumped ? this.#askedAt + this.#leastRoundTrip - theirs : this.#periodOffset;
      this.#periodOffset = Infinity;
      this.#periodBegun = time;
      this.#quietAnswers = 0;
    }
  }
}
