// Procedures that are declared once, so that the compiler checks both their handlers and their calls.

import { checkTopic } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import { ITEMS_OUT } from '../wire/calls.js';
import { Answers, toResult } from './answers.js';
import { Caller } from './caller.js';
import type { Request } from './request.js';
import type { Result } from './result.js';
import { serve, type Serving } from './serving.js';
import { specify } from './spec.js';
import type { CallOptions, ServeOptions } from './types.js';

/** Any value but `undefined`, which a feed takes for no item. */
type Defined = object | string | number | bigint | boolean | null;

/** A name with the types of its argument `A` and its result `R`. No value is checked at run time. */
export interface Procedure<A, R> {
  readonly name: string;

  /** Like `client.call`. */
  readonly call: {
    (client: Client, argument: A, options: CallOptions & { readonly raw: true }): Promise<{ value(): R } & Result>;
    (client: Client, argument: A, options?: CallOptions): Promise<R>;
  };

  /** Like {@link serve}. The handler gets the argument's value, and then the request. */
  readonly serve: (
    client: Client,
    handler: (argument: A, request: Request) => R | PromiseLike<R>,
    options?: ServeOptions,
  ) => Promise<Serving>;
}

/** A name with the types of its argument `A` and of the items `I` with which it answers. */
export interface StreamProcedure<A, I extends Defined> {
  readonly name: string;

  /** Like `client.callStream`, but it yields the values of the items. An item without a value is `null`. */
  readonly callStream: (client: Client, argument: A, options?: CallOptions) => Answers<I>;

  /** Like {@link serve}. The handler is a generator, or returns an async iterable. */
  readonly serve: Procedure<A, AsyncIterable<I> | Generator<I, void, undefined>>['serve'];
}

/**
 * Declares a procedure, in a module that its callers and providers share.
 *
 * @example
 * ```ts
 * const root = procedure<number, number>('math.root');
 * await root.serve(client, (number) => Math.sqrt(number));
 * console.log(await root.call(client, 9));
 * ```
 */
export function procedure<A, R>(name: string): Procedure<A, R> {
  const call = (client: Client, argument: A, options?: CallOptions): Promise<unknown> =>
    client.call(name, argument, options);
  return { ...declared<A, R>(name), call: call as Procedure<A, R>['call'] };
}

/** Like {@link procedure}, for one that answers with a stream. */
export function streamProcedure<A, I extends Defined>(name: string): StreamProcedure<A, I> {
  const callStream = (client: Client, argument: A, options: CallOptions = {}): Answers<I> => {
    const connection = connectionOf(client);
    const spec = specify(connection, name, argument, options, ITEMS_OUT);
    return new Answers(
      connection.use(Caller),
      spec,
      undefined,
      (...item) => (toResult(...item).value<I | undefined>() ?? null) as I,
    );
  };
  return { ...declared<A, unknown>(name), callStream };
}

function declared<A, R>(name: string): Omit<Procedure<A, R>, 'call'> {
  checkTopic(name);
  return {
    name,
    serve: (client, handler, options) =>
      serve(client, name, (request) => handler(request.value<A>(), request), options),
  };
}
