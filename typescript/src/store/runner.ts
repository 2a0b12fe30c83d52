import { checkNumber, checkTimeout } from '../check.js';
import { onAbort } from '../core/abort.js';
import { type Cancel, now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import { hasCode, invalid, messageOf, SinewError } from '../errors.js';
import { around, HandlerHooks } from '../hooks.js';
import { CONSUMER, handling } from '../trace.js';
import type { ResponseOf } from '../wire/streams.js';
import { isUnreachable, rejected } from './errors.js';
import { GiveUp, Job, type JobHandler, Retry } from './job.js';
import { Lease, type Wanted } from './lease.js';
import { type Slot, slotsOf } from './message.js';
import { Prefetched } from './prefetch.js';
import type { Session } from './session.js';
import type { RunOptions } from './types.js';
import type { Write } from './writes.js';

export const RUN_OPTIONS = [
  'concurrency',
  'prefetch',
  'timeLimit',
  'backoff',
  'maxJobs',
  'ackWait',
  'maxDeliveries',
  'orderBy',
  'signal',
] as const;

/** Renewals in each `ackWait`, because a job can have used three quarters of it when it arrives. */
const RENEWALS = 6;

/** A renewal is also how a worker learns that its job was cancelled. */
const MAX_RENEWAL_PERIOD = 5000;

/** So many sequence numbers fit into the request that gives them back. */
const MAX_PREFETCH = 4096;

const START_PAUSE = 500;

/** The pause between the pulls of a worker that has lost its permission. */
const DENIED_PAUSE = 3000;

/** How long a worker that was stopped waits for the store to take its last results. */
const LAST_REPORTS_TIME = 30_000;

/** Runs a handler for each job, and keeps the job from other workers for as long as that takes. */
export class Runner implements Part {
  readonly #session: Session;
  readonly #connection: Connection;
  readonly #handler: JobHandler;
  readonly #options: RunOptions;
  readonly #concurrency: number;
  readonly #prefetch: number;
  readonly #timeLimit: number;
  readonly #backoff: readonly number[];

  /** The jobs without a verdict, by their numbers. */
  readonly #running = new Map<number, Job>();
  readonly #reports = new Set<Write>();

  /** The first takes no more jobs. The second also ends the last pull. */
  readonly #stopped = new AbortController();
  readonly #released = new AbortController();

  #lease: Lease | undefined;
  #prefetched: Prefetched | undefined;
  #jobsLeft: number;
  #failure: Error | undefined;
  #hasEnded = false;
  #isDenied = false;

  /** The job on its last attempt has crashed a worker before. So it runs alone, and a crash costs no other job. */
  #isExclusive = false;

  #period = MAX_RENEWAL_PERIOD;
  #stopRenewing: Cancel | undefined;

  constructor(session: Session, handler: JobHandler, options: RunOptions) {
    if (typeof handler !== 'function') throw invalid('the handler is no function');
    this.#session = session;
    this.#connection = session.connection;
    this.#handler = handler;
    this.#options = options;
    this.#concurrency = checkNumber('concurrency', options.concurrency ?? 1, 1, 1000);
    this.#prefetch = checkNumber('prefetch', options.prefetch ?? 500, 1, MAX_PREFETCH);
    this.#timeLimit = checkTimeout('timeLimit', options.timeLimit ?? Infinity);
    this.#backoff = [options.backoff ?? []].flat().map((pause) => checkNumber('backoff', pause, 0));
    this.#jobsLeft = checkNumber('maxJobs', options.maxJobs ?? Infinity, 0, Infinity);
  }

  get #isStopped(): boolean {
    return this.#stopped.signal.aborted;
  }

  /** How many more jobs can start now. */
  get #room(): number {
    if (this.#isStopped) return 0;
    return Math.min((this.#isExclusive ? 1 : this.#concurrency) - this.#running.size, this.#jobsLeft);
  }

  /** @param prepare - Runs first. */
  async run(wanted: Wanted, prepare?: (signal: AbortSignal) => Promise<void>): Promise<void> {
    const { signal } = this.#options;
    const stopListening = onAbort(signal, this.#stop);
    if (signal?.aborted || this.#jobsLeft === 0) this.#stop();
    this.#connection.parts.add(this);

    try {
      this.#lease = await this.#open(wanted, prepare);
      await this.#work(this.#lease);
    } catch (error) {
      this.#stopFor(error);
    }

    stopListening();
    this.#hasEnded = true;
    this.#connection.parts.delete(this);
    this.#connection.changed.wake();
    if (this.#failure) throw this.#failure;
  }

  up(): void {
    if (!this.#released.signal.aborted) this.#lease?.announce();
  }

  finish(until: number): Promise<void> {
    this.#stop();
    return this.#connection.linger(() => this.#hasEnded, until);
  }

  closed(error: SinewError | undefined): void {
    this.#failure ??= error;
    this.#stop();
    this.#stopRenewing?.();
    for (const job of this.#running.values()) job.stop(error ?? new SinewError('closed', 'the client is closed'));
  }

  readonly #stop = (): void => {
    this.#stopped.abort();
    this.#prefetched?.giveBack();
    this.#connection.changed.wake();
  };

  #stopFor(error: unknown): void {
    if (!this.#isStopped) this.#failure = error as Error;
    this.#stop();
  }

  async #open(wanted: Wanted, prepare: ((signal: AbortSignal) => Promise<void>) | undefined): Promise<Lease> {
    const { signal } = this.#stopped;
    for (;;) {
      try {
        await prepare?.(signal);
        return await Lease.open(this.#session, wanted, this.#options, signal);
      } catch (cause) {
        if (!isUnreachable(cause) && !hasCode(cause, 'unknown-outcome', 'timed-out')) throw cause;
        this.#connection.warn(
          new SinewError('unavailable', `the worker of ${wanted.stream} waits: ${messageOf(cause)}`),
        );
        await this.#connection.sleep(START_PAUSE, signal);
      }
    }
  }

  async #work(lease: Lease): Promise<void> {
    const connection = this.#connection;

    // The last pull stays open while the handlers finish, so that its jobs go back at once.
    this.#pullJobs(lease).catch((error: unknown) => {
      this.#stopFor(error);
    });
    await connection.linger(() => this.#isStopped && this.#running.size === 0, Infinity);

    this.#released.abort();
    this.#stopRenewing?.();
    await Promise.all([lease.release(), connection.linger(() => this.#reports.size === 0, now() + LAST_REPORTS_TIME)]);
    if (this.#reports.size > 0) {
      connection.warn(
        new SinewError(
          'unavailable',
          'the worker has ended without the store, so its last jobs may be delivered again',
        ),
      );
    }
  }

  async #pullJobs(lease: Lease): Promise<void> {
    const { signal } = this.#released;
    const prefetched = new Prefetched(this.#connection, lease, this.#prefetch);
    this.#prefetched = prefetched;

    for (;;) {
      await this.#connection.changed.wait(() => this.#isStopped || this.#room > 0);
      if (this.#isStopped) return;

      const slot = prefetched.take();
      if (slot) {
        this.#start(new Job(slot, lease.consumer), lease);
      } else {
        const max = Math.min(prefetched.nextPull(this.#room), this.#jobsLeft);
        const page = await this.#pull(lease, max, signal);
        if (page) this.#accept(page, lease, prefetched);
      }
    }
  }

  /** Like a service, a worker that has lost its permission asks again later: the operator may undo the change. */
  async #pull(lease: Lease, max: number, signal: AbortSignal): Promise<ResponseOf<'Page'> | undefined> {
    try {
      const page = await lease.pull(max, signal);
      this.#isDenied = false;
      return page;
    } catch (error) {
      if (!hasCode(error, 'denied') || this.#isStopped) throw error;

      const problem = `the worker of ${lease.consumer.stream} waits for its permission: ${messageOf(error)}`;
      if (!this.#isDenied) this.#connection.warn(new SinewError('denied', problem));
      this.#isDenied = true;
      await this.#connection.sleep(DENIED_PAUSE, signal);
      return undefined;
    }
  }

  /** Starts the jobs of a page for which there is room. The others wait, or go back. */
  #accept(page: ResponseOf<'Page'>, lease: Lease, prefetched: Prefetched): void {
    const rest: Slot[] = [];
    let started = 0;
    this.#period = Math.min(page.ackWaitMs / RENEWALS, MAX_RENEWAL_PERIOD) || this.#period;

    for (const [index, slot] of slotsOf(page).entries()) {
      // After a reconnect the job may still run here, and its handler gets the new lease.
      const running = this.#running.get(slot.seq);
      if (running) {
        running.latest = slot.run.deliveries;
        continue;
      }

      if (index === 0) this.#isExclusive = page.atEnd;
      if (this.#room > 0) {
        this.#start(new Job(slot, lease.consumer), lease);
        started++;
      } else if (page.atEnd && index === 0) {
        lease.undo(slot.seq, slot.run.deliveries);
      } else {
        rest.push(slot);
      }
    }

    prefetched.hold(rest, started, page.ackWaitMs);
    if (this.#isStopped || this.#isExclusive) prefetched.giveBack();
  }

  #start(job: Job, lease: Lease): void {
    this.#running.set(job.seq, job);
    this.#renewSoon(lease);
    if (--this.#jobsLeft === 0) this.#stop();

    const stopTimer = this.#connection.alarms.after(this.#timeLimit, () => {
      job.stop(new SinewError('timed-out', `the job has not ended within its time limit of ${this.#timeLimit} ms`));

      // A handler cannot be stopped. With an order, failing the attempt now would let its key go on beside it.
      void lease.isOrdered(job.key).then((isOrdered) => {
        if (!isOrdered) this.#settle(job, lease, { cause: job.error });
      });
    });

    const settle = (failure?: { cause: unknown }): void => {
      stopTimer();

      // A handler that was told to stop may have returned without doing its work.
      this.#settle(job, lease, job.error ? { cause: job.error } : failure);
    };
    const { stream } = job.consumer;
    const work = (): Promise<undefined> => Promise.resolve(job).then(this.#handler).then(checkDone);
    handling(job, stream, CONSUMER, () => around(this.#connection.use(HandlerHooks).all, stream, job, work)).then(
      settle,
      (cause: unknown) => {
        settle({ cause });
      },
    );
  }

  #settle(job: Job, lease: Lease, failure: { cause: unknown } | undefined): void {
    if (this.#running.get(job.seq) !== job) return;
    this.#running.delete(job.seq);

    const connection = this.#connection;
    const write = failure ? this.#reportFailure(job, lease, failure.cause) : lease.acknowledge(job.seq);
    if (!this.#reports.has(write)) {
      const warn = (cause: unknown): void => {
        if (hasCode(cause, 'job-lost')) return;
        connection.warn(
          new SinewError('unavailable', `job ${job.seq} may be delivered again: ${messageOf(cause)}`, { cause }),
        );
      };

      this.#reports.add(write);
      void write.final.promise.catch(warn).then(() => {
        this.#reports.delete(write);
        if (this.#isStopped) connection.changed.wake();
      });
    }
    connection.changed.wake();
  }

  #reportFailure(job: Job, lease: Lease, cause: unknown): Write {
    const { seq, latest } = job;

    // The job has come back while its handler was being stopped.
    if (hasCode(job.error, 'job-lost') && latest !== job.deliveries) return lease.undo(seq, latest);

    const isPlanned = cause instanceof Retry || cause instanceof GiveUp;
    const reason = cause instanceof Error && !isPlanned ? `${cause.name}: ${cause.message}` : messageOf(cause);
    if (!(cause instanceof Retry)) {
      const text = `job ${seq} of ${job.consumer.stream} has failed in attempt ${job.deliveries}: ${reason}`;
      this.#connection.warn(new SinewError('application', text, { cause }));
    }

    const pause =
      cause instanceof Retry ? Math.max(Math.ceil(cause.delay) || 0, 0) : this.#backoff.slice(0, latest).at(-1);
    return lease.fail(
      seq,
      latest,
      cause instanceof GiveUp ? { type: 'Dead' } : { type: 'Retry', afterMs: pause },
      reason,
    );
  }

  #renewSoon(lease: Lease): void {
    if (this.#running.size === 0 || this.#connection.closedError()) return;
    this.#stopRenewing ??= this.#connection.alarms.after(this.#period, () => void this.#renew(lease));
  }

  /** Writes keep their order, so only one renewal is open at a time. */
  async #renew(lease: Lease): Promise<void> {
    const jobs = [...this.#running.values()];
    const seqs = jobs.map((job) => job.seq);
    let lost: readonly number[] = [];
    try {
      const response = jobs.length > 0 ? await lease.renew(seqs).timely.promise : undefined;
      if (response?.type === 'Renewed') {
        lost = response.lost;
        this.#period = Math.min(response.leftMs / RENEWALS, MAX_RENEWAL_PERIOD);
      }
    } catch (error) {
      if (hasCode(error, 'job-lost')) lost = seqs;
    }

    for (const job of jobs) {
      if (lost.includes(job.seq) && !job.isFinishing && this.#running.get(job.seq) === job)
        job.stop(rejected({ type: 'Lost' }));
    }
    this.#stopRenewing = undefined;
    this.#renewSoon(lease);
  }
}

/** A job must not count as finished while its code has not run. */
function checkDone(result: unknown): undefined {
  if (/Generator\]$/.test(Object.prototype.toString.call(result)))
    throw new TypeError('the handler of a job must not yield');
  return undefined;
}
