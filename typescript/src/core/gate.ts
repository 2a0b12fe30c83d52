import { cancelled, type Executed, SinewError } from '../errors.js';
import { onAbort } from './abort.js';
import { type Alarms, now } from './alarms.js';

/** Further operations fail, so that a program which never awaits them cannot fill the memory during an outage. */
const MAX_WAITING = 65_536;

/** What ends a wait early. */
export interface Patience {
  /** The deadline, on the clock of `now()`. */
  readonly until?: number | undefined;
  readonly signal?: AbortSignal | undefined;

  /** A later deadline, which a read sets while its response arrives. */
  readonly extension?: { until: number } | undefined;

  /** What the error says about the operation if the wait fails. */
  readonly executed?: Executed;
}

/** What a gate needs from its connection. */
export interface Owner {
  readonly alarms: Alarms;
  readonly user: object | undefined;
  checkUser(user: object | undefined, executed?: Executed): void;
  closedError(executed?: Executed): SinewError | undefined;
  timeoutError(executed?: Executed): SinewError;
}

/** Returns whether the waiter is done. */
type Waiter = () => boolean;

/** Operations that wait until they can go on. Whoever changes what they wait for calls `wake`. */
export class Gate {
  readonly #waiters = new Set<Waiter>();
  readonly #owner: Owner;
  readonly #isOrdered: boolean;

  /**
   * @param isOrdered - Whether an operation also waits for all earlier operations. These are the queues of writes and
   * calls, so their operations also fail once their user has logged out.
   */
  constructor(owner: Owner, isOrdered: boolean) {
    this.#owner = owner;
    this.#isOrdered = isOrdered;
  }

  get isEmpty(): boolean {
    return this.#waiters.size === 0;
  }

  /** Repeats `attempt` until it throws, or returns neither `undefined` nor `false`. It may be called at once. */
  wait<T>(attempt: () => T | undefined | false, patience: Patience = {}): Promise<T> {
    const { until, extension, signal, executed = 'no' } = patience;
    const { user } = this.#owner;
    return new Promise((resolve, reject) => {
      if (signal?.aborted) throw cancelled(signal, executed);

      const settle = (): boolean => {
        try {
          if (this.#isOrdered) this.#owner.checkUser(user, executed);

          const result = attempt();
          if (result !== undefined && result !== false) {
            resolve(result);
            return true;
          }

          const closed = this.#owner.closedError(executed);
          if (closed) reject(closed);
          return closed !== undefined;
        } catch (error) {
          reject(error);
          return true;
        }
      };
      if ((!this.#isOrdered || this.isEmpty) && settle()) return;
      if (this.#waiters.size >= MAX_WAITING) {
        throw new SinewError('overloaded', `${MAX_WAITING} earlier operations are waiting`, { executed });
      }

      const leave = (): true => {
        this.#waiters.delete(waiter);
        stopTimer?.();
        stopListening();
        return true;
      };
      const fail = (error: SinewError): void => {
        leave();
        reject(error);
        if (this.#isOrdered) this.wake();
      };
      const timeOut = (): void => {
        if (extension && extension.until > now()) stopTimer = this.#owner.alarms.at(extension.until, timeOut);
        else fail(this.#owner.timeoutError(executed));
      };

      const waiter = (): boolean => settle() && leave();
      let stopTimer = until === undefined ? undefined : this.#owner.alarms.at(until, timeOut);
      const stopListening = onAbort(signal, () => {
        fail(cancelled(signal, executed));
      });
      this.#waiters.add(waiter);
    });
  }

  wake(): void {
    if (this.isEmpty) return;
    for (const waiter of this.#waiters) {
      if (!waiter() && this.#isOrdered) break;
    }
  }
}
