// Stops the procedures of a client that closes, while their handlers can still call each other.
//
// Nobody knows in advance what a handler will call, and a procedure that stayed announced would never run out of
// calls. So every procedure is withdrawn at once, and is served again while the client calls it.

import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import type { Announcement } from '../services/lease.js';
import type { Spec } from './spec.js';

/** Counts a client's calls to its own procedures, and stops these procedures together. */
export class Stopping {
  readonly #connection: Connection;
  readonly #hasHandlers: () => boolean;

  /** The number of open calls, by the name of the procedure. */
  readonly #uses = new Map<string, number>();

  /** The procedures that are stopping, and whether no further call can arrive for each. */
  readonly #procedures = new Map<Announcement, boolean>();

  /** @param hasHandlers - Whether a handler of a call or of a job is running. */
  constructor(connection: Connection, hasHandlers: () => boolean) {
    this.#connection = connection;
    this.#hasHandlers = hasHandlers;
  }

  has(name: string): boolean {
    return [...this.#procedures.keys()].some((procedure) => procedure.name === name);
  }

  /** Runs a call to an own procedure, as soon as that procedure is served or has stopped for good. */
  async use<T>({ procedure: name, until, signal }: Spec, perform: () => Promise<T>): Promise<T> {
    const isDecided = (): boolean =>
      !this.has(name) || [...this.#procedures.keys()].some((one) => one.name === name && one.isAnnounced);
    this.#count(name, 1);

    try {
      if (!isDecided()) await this.#connection.changed.wait(isDecided, { until, signal });
      return await perform();
    } finally {
      this.#count(name, -1);
    }
  }

  /** Closes the procedures once their calls have ended, or at `until`. */
  stop(procedures: readonly Announcement[], until: number): Promise<unknown> {
    for (const procedure of procedures) this.#procedures.set(procedure, false);
    return Promise.all(procedures.map((procedure) => this.#stop(procedure, until)));
  }

  async #stop(procedure: Announcement, until: number): Promise<void> {
    const connection = this.#connection;
    const isUsed = (): boolean => this.#uses.has(procedure.name) && this.#hasHandlers() && !procedure.isOver;
    const haveStopped = (): boolean => !this.#hasHandlers() && [...this.#procedures.values()].every(Boolean);

    for (;;) {
      if (isUsed()) await connection.linger(() => !isUsed(), until);
      await procedure.withdraw(until);
      this.#procedures.set(procedure, true);
      connection.changed.wake();

      await connection.linger(() => isUsed() || haveStopped() || procedure.isOver, until);
      if (!isUsed() || now() >= until || connection.closedError()) break;

      this.#procedures.set(procedure, false);
      procedure.reopen();
    }

    this.#procedures.delete(procedure);
    await procedure.closeBy(until);
  }

  #count(name: string, change: number): void {
    const uses = (this.#uses.get(name) ?? 0) + change;
    if (uses > 0) this.#uses.set(name, uses);
    else this.#uses.delete(name);

    if (this.#procedures.size > 0) this.#connection.changed.wake();
  }
}
