// Keeps the calls to a busy procedure from taking all slots. For every sixteen that they hold, they leave one free.

import { Gate, type Owner, type Patience } from '../core/gate.js';

/** The calls to one procedure. */
interface Lane {
  readonly turn: Gate;
  open: number;
}

/** Counts the calls without a stream, by procedure. */
export class Lanes {
  readonly #owner: Owner;
  readonly #slots: () => number;

  /** Only the procedures with open or waiting calls have an entry. */
  readonly #lanes = new Map<string, Lane>();
  readonly #waiting = new Set<Lane>();
  #open = 0;

  constructor(owner: Owner, slots: () => number) {
    this.#owner = owner;
    this.#slots = slots;
  }

  /** Returns a promise only if the call has to wait. Unless that rejects, call `leave` afterwards. */
  enter(procedure: string, patience: Patience): Promise<unknown> | undefined {
    const lane = this.#lanes.get(procedure) ?? { turn: new Gate(this.#owner, true), open: 0 };
    this.#lanes.set(procedure, lane);
    if (lane.turn.isEmpty && this.#take(lane)) return undefined;

    // The connection does not wake this gate when it closes. But then all open calls end, and each of them wakes it.
    this.#waiting.add(lane);
    return lane.turn.wait(() => this.#take(lane), patience);
  }

  leave(procedure: string): void {
    const lane = this.#lanes.get(procedure);
    if (!lane) return;
    this.#open--;
    lane.open--;

    for (const waiting of this.#waiting) {
      waiting.turn.wake();
      if (waiting.turn.isEmpty) this.#waiting.delete(waiting);
    }
    if (lane.open === 0) this.#lanes.delete(procedure);
  }

  #take(lane: Lane): boolean {
    const reserve = lane.open >> 4;
    if (reserve > 0 && this.#open + reserve >= this.#slots()) return false;

    this.#open++;
    lane.open++;
    return true;
  }
}
