// Keeps slots free for the calls that a client's own handlers make.
//
// A call to a procedure that the same client serves holds its slot while the handler runs. If such calls held all
// slots, no handler could make a call of its own, and none would end. So for every four slots that the calls to one
// such procedure hold, they leave one to other procedures. That also leaves room at each level of a chain of handlers.

import type { Cancel } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import { Gate } from '../core/gate.js';
import { SinewError } from '../errors.js';
import { ITEMS_IN, ITEMS_OUT } from '../wire/calls.js';
import type { Caller } from './caller.js';
import type { Spec } from './spec.js';

/** After this wait for a slot, a call suspects that it is nested in the calls that hold the slots. */
const STALL = 1000;

/** The calls to one procedure. */
interface Lane {
  readonly turn: Gate;
  open: number;
}

/** Counts the calls without a stream, and lets those to the procedures that this client serves wait for their share. */
export class Shares {
  readonly #connection: Connection;
  readonly #caller: Caller;
  readonly #serves: (procedure: string) => boolean;

  /** Only the procedures with open or waiting calls have an entry. */
  readonly #lanes = new Map<string, Lane>();

  /** The calls that have a share, and the calls to the procedures of other clients. */
  #own = 0;
  #others = 0;

  #stopWatching: Cancel | undefined;
  #hasWarnedOfWait = false;
  #hasWarnedOfStall = false;

  constructor(connection: Connection, caller: Caller, serves: (procedure: string) => boolean) {
    this.#connection = connection;
    this.#caller = caller;
    this.#serves = serves;
  }

  /** Runs `perform` when it is the call's turn. */
  admit<T>(spec: Spec, perform: () => Promise<T>): Promise<T> {
    if (spec.flags & (ITEMS_IN | ITEMS_OUT)) return perform();
    return this.#serves(spec.procedure) ? this.#admitOwn(spec, perform) : this.#admitOther(perform);
  }

  get #limit(): number {
    return Math.min(this.#connection.config.maxCalls, this.#caller.allowed);
  }

  get #hasWaiting(): boolean {
    return this.#own + this.#others > this.#limit || [...this.#lanes.values()].some(({ turn }) => !turn.isEmpty);
  }

  async #admitOther<T>(perform: () => Promise<T>): Promise<T> {
    this.#others++;
    this.#watch();

    try {
      return await perform();
    } finally {
      this.#others--;
    }
  }

  async #admitOwn<T>({ procedure, until, signal }: Spec, perform: () => Promise<T>): Promise<T> {
    const lane = this.#lanes.get(procedure) ?? { turn: new Gate(this.#connection, true), open: 0 };
    this.#lanes.set(procedure, lane);

    if (!lane.turn.isEmpty || !this.#take(lane)) {
      // The connection does not wake this gate when it closes. But then all open calls end, and each of them wakes it.
      const turn = lane.turn.wait(() => this.#take(lane), { until, signal });
      this.#warnOfWait();
      this.#watch();
      await turn;
    }

    try {
      return await perform();
    } finally {
      this.#release(lane);
    }
  }

  #take(lane: Lane): boolean {
    if (this.#own + Math.ceil(lane.open / 4) >= this.#limit) return false;

    this.#own++;
    lane.open++;
    return true;
  }

  #release(ended: Lane): void {
    this.#own--;
    ended.open--;

    for (const [procedure, lane] of this.#lanes) {
      lane.turn.wake();
      if (lane.open === 0 && lane.turn.isEmpty) this.#lanes.delete(procedure);
    }

    this.#stopWatching?.();
    this.#stopWatching = undefined;
    this.#watch();
  }

  #warnOfWait(): void {
    if (this.#hasWarnedOfWait) return;
    this.#hasWarnedOfWait = true;

    const reason = `which keeps slots for its handlers and is full once it has ${this.#limit} open calls`;
    const advice = 'raise maxCalls, and limits.max_calls_per_client on the node';
    this.#connection.warn(new SinewError('overloaded', `calls wait in this client, ${reason}: ${advice}`));
  }

  /** Warns once if calls wait, and no call to an own procedure ends for a while. */
  #watch(): void {
    if (this.#hasWarnedOfStall || this.#own === 0 || !this.#hasWaiting) return;

    this.#stopWatching ??= this.#connection.alarms.after(STALL, () => {
      this.#stopWatching = undefined;
      if (!this.#hasWaiting) return;
      this.#hasWarnedOfStall = true;

      const advice = 'if their handlers make the waiting calls, give the handlers a second client';
      const text = `calls of this client wait behind calls to procedures that it serves itself: ${advice}`;
      this.#connection.warn(new SinewError('overloaded', text));
    });
  }
}
