// The hooks that wrap all handlers of a client, and all its calls.

import { Caller } from './calls/caller.js';
import type { Request } from './calls/request.js';
import { headersOf } from './calls/spec.js';
import { type Client, connectionOf } from './client.js';
import { nothing } from './core/abort.js';
import type { Connection } from './core/connection.js';
import { invalid } from './errors.js';
import { toRecord } from './payload.js';
import type { Job } from './store/job.js';

/**
 * Wraps a piece of work. `next()` does the work, and fails with its error, which the hook cannot suppress. To refuse the
 * work, the hook throws before it calls `next`. For a stream, the work ends with the stream.
 */
export type Hook<T> = (name: string, subject: T, next: () => Promise<void>) => unknown;

/**
 * Wraps all handlers of the client's procedures and jobs in a hook. It gets the name of the procedure, queue or stream,
 * and the request or the job. Of several hooks, the first is the outermost.
 *
 * @example
 * ```ts
 * wrapHandlers(client, async (name, request, next) => {
 *   if ('login' in request && request.login !== 'gateway') throw new AppError(403);
 *   await next();
 * });
 * ```
 */
export function wrapHandlers(client: Client, hook: Hook<Request | Job>): void {
  connectionOf(client).use(HandlerHooks).all.push(checkHook(hook));
}

/** Wraps all later calls of the client in a hook. It gets the procedure's name, and the headers, which it may change. */
export function wrapCalls(client: Client, hook: Hook<Record<string, string | Uint8Array>>): void {
  connectionOf(client).use(CallHooks).all.push(checkHook(hook));
}

/** @internal */
export class HandlerHooks {
  static readonly key = 'HandlerHooks';

  readonly all: Hook<Request | Job>[] = [];
}

class CallHooks {
  static readonly key = 'CallHooks';

  readonly all: Hook<Record<string, string | Uint8Array>>[] = [];

  constructor(connection: Connection) {
    const caller = connection.use(Caller);
    caller.begin = (spec, input, onOpen) => {
      const headers = { ...toRecord(spec.options.headers) };

      // The trace is taken only now, because a hook may start a span.
      const perform = (): ReturnType<Caller['perform']> =>
        caller.perform({ ...spec, ...headersOf(spec.options, headers, spec.mark) }, input, onOpen);
      return around(this.all, spec.procedure, headers, perform).finally(() => input?.close());
    };
  }
}

function checkHook<T>(hook: Hook<T>): Hook<T> {
  if (typeof hook !== 'function') throw invalid('the hook is no function');
  return hook;
}

/** @internal */
export function around<T, R>(hooks: readonly Hook<T>[], name: string, subject: T, work: () => Promise<R>): Promise<R> {
  const [hook] = hooks;
  return hook ? wrapped(hook, name, subject, async () => around(hooks.slice(1), name, subject, work)) : work();
}

async function wrapped<T, R>(hook: Hook<T>, name: string, subject: T, work: () => Promise<R>): Promise<R> {
  let outcome: Promise<R> | undefined;
  await hook(name, subject, () => {
    const done = (outcome ??= work()).then(nothing);

    // A hook need not wait for it, and the error is thrown below.
    done.catch(nothing);
    return done;
  });

  if (!outcome) throw invalid(`a hook has returned from ${name} without calling next()`);
  return outcome;
}
