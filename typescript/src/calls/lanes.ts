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
  #open = 0;

  constructor(owner: Owner, slots: () => number) {
    this.#owner = owner;
    this.#slots = slots;
  }

  /** Returns a promise only if the call has to wait. Unless that rejects, call `leave` afterwards. */
  enter(procedure: string, patience: Patience): Promise<unknown> | undefined {
    const lane = this.#lanes.get(procedure) ?? { turn: new Gate(this.#owner, true), open: 0 };
    this.#lanes.set(procedure, lane);

    // The connection does not wake this gate when it closes. But then all open calls end, and each of them wakes it.
    return lane.turn.isEmpty && this.#take(lane) ? undefined : lane.turn.wait(() => this.#take(lane), patience);
  }

  leave(procedure: string): void {
    this.#open--;
    for (const [name, lane] of this.#lanes) {
      if (name === procedure) lane.open--;
      lane.turn.wake();
      if (lane.open === 0) this.#lanes.delete(name);
    }
  }

  #take(lane: Lane): boolean {
    const reserve = lane.open >> 4;
    if (reserve > 0 && this.#open + reserve >= this.#slots()) return false;

    this.#open++;
    lane.open++;
    return true;
  }
}
