import { BUILD, shareClass } from '../copies.js';
import type { SinewError } from '../errors.js';
import type { ConsumerRef } from '../wire/streams.js';
import { type Slot, Recorded } from './message.js';

/** Executes a job. Returning finishes the job, and throwing fails this attempt. */
export type JobHandler = (job: Job) => unknown;

/** A handler throws it to have its job delivered again after this many milliseconds. That uses one attempt. */
export class Retry extends Error {
  static {
    shareClass(this, 'Retry');
  }

  override readonly name = 'Retry';

  constructor(
    readonly delay: number,
    message = 'the handler has asked for a retry',
  ) {
    super(message);
  }
}

/** A handler throws it to make its job a dead letter at once. */
export class GiveUp extends Error {
  static {
    shareClass(this, 'GiveUp');
  }

  override readonly name = 'GiveUp';
}

/** One attempt at a job. */
export class Job extends Recorded {
  static {
    // A transaction uses its internal members.
    shareClass(this, `Job ${BUILD}`);
  }

  /** How often the job was delivered, including this time. */
  readonly deliveries: number;

  /** @internal */
  readonly consumer: ConsumerRef;

  /** @internal The latest delivery to this worker, which may be later than this attempt. */
  latest: number;

  /** @internal A transaction is finishing the job, so a renewal that finds it gone is no reason to stop. */
  isFinishing = false;

  /** @internal Why the handler should stop. */
  error: SinewError | undefined;

  #aborter: AbortController | undefined;

  /** @internal */
  constructor(slot: Slot, consumer: ConsumerRef) {
    super(slot);
    this.deliveries = this.latest = slot.run.deliveries;
    this.consumer = consumer;
  }

  /** It is aborted when the time limit is over, the job is cancelled or lost, or the client is closed. */
  get signal(): AbortSignal {
    this.#aborter ??= new AbortController();
    if (this.error) this.#aborter.abort(this.error);
    return this.#aborter.signal;
  }

  /** The key that the job was pushed with. */
  get key(): string | undefined {
    return /^\$queue\.[^.]+\.[^.]+\.(.+)/.exec(this.topic)?.[1];
  }

  /** For a job of a schedule, how many ticks it stands for. That is more than 1 if ticks were missed. */
  get ticks(): number {
    return Number(this.headers['Sinew-Ticks']) || 1;
  }

  /** @internal */
  stop(error: SinewError): void {
    this.error ??= error;
    this.#aborter?.abort(this.error);
  }
}
