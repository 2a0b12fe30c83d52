import { checkOptions } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable } from '../core/feed.js';
import { ensure, ensureWritable } from './catalog.js';
import { Managed } from './managed.js';
import type { JobHandler } from './job.js';
import { jobDraft, store } from './parts.js';
import { RUN_OPTIONS, Runner } from './runner.js';
import { Session } from './session.js';
import type { PushOptions, RunOptions, Stored } from './types.js';

/** Returns a work queue by its name. Its first use creates it. */
export function queue(client: Client, name: string): Queue {
  return new Queue(connectionOf(client).use(Session), 'queue', name);
}

/** Jobs, each of which is kept until a worker has finished it. */
export class Queue extends Managed {
  /** Adds a job, and waits until it is on disk. Jobs are stored in the order of these calls. */
  async push(payload: unknown, { signal, ...options }: PushOptions & Abortable = {}): Promise<Stored> {
    const draft = jobDraft(this.name, payload, options);
    const { connection } = this.session;
    const { user } = connection;
    await ensureWritable(this.session, 'queue', this.name, signal);

    connection.checkUser(user);
    return store(this.session, draft, signal, (stored) => stored);
  }

  /**
   * Runs the handler for a share of the jobs, each at least once, until the signal is aborted or the client is closed.
   * If the handler throws, the error is stored with the job, and the job is retried.
   *
   * @throws SinewError if the queue is removed or the permission is lost. An outage of the store only delays it.
   */
  async run(handler: JobHandler, options: RunOptions = {}): Promise<void> {
    checkOptions(options, RUN_OPTIONS);
    const wanted = { stream: this.name, name: 'workers', filter: [], start: { type: 'First' } } as const;
    await new Runner(this.session, handler, options).run(wanted, (signal) =>
      ensure(this.session, 'queue', this.name, signal),
    );
  }
}
