// Runs the handler of one call, and sends what it returns or throws.

import type { Connection } from '../core/connection.js';
import { ARRAYS, type Packed } from '../encode.js';
import { AppError, LARGER_DATA, messageOf, SinewError, sourceOf } from '../errors.js';
import { around, HandlerHooks } from '../hooks.js';
import { encodeHeaders, forNode, pack } from '../payload.js';
import { handling, mayBeInTrace, SERVER } from '../trace.js';
import { concat, EMPTY } from '../wire/bytes.js';
import { BAD_ARGUMENT, HIDES_FAILURES, ITEMS_IN, ITEMS_OUT } from '../wire/calls.js';
import { MARK_SHIFT, MAX_CALL_HEADER_BYTES, MAX_CHUNK, Status } from '../wire/calls.js';
import { type Incoming, TOO_LARGE } from './incoming.js';
import { dismiss, iterate } from './pipe.js';
import { Reply, Request } from './request.js';
import type { Handler, Items } from './types.js';

/** The application error for any other exception of a handler. */
const RAISED = 1;

/** Shorter headers, such as a mark alone, have no `traceparent` and need not be parsed. */
const MIN_TRACE_BYTES = 69;

/** It never fails. */
export async function execute(connection: Connection, name: string, handler: Handler, call: Incoming): Promise<void> {
  const limit = connection.config.maxCallBytes;
  let argument = call.request.body;
  if (!(call.request.flags & ITEMS_IN)) {
    if (!call.isComplete) await receiveArgument(call);

    const rest = call.takeParts();
    if (rest.length > 0) argument = concat([argument, ...rest]);
    if (argument.length > limit) call.refuseSize();
  }
  if (!call.isOpen) return;

  let status: number = Status.ok;
  let code = 0;
  let body = EMPTY;
  let headers = EMPTY;
  let partFlags = 0;
  const request = new Request(call, argument);
  const answer = (result: unknown): Promise<void> | undefined => {
    if (isStream(result)) return sendItems(call, name, result, connection);

    const given = result instanceof Reply ? result.headers : undefined;
    const [bytes, mark] = packWithin(result instanceof Reply ? result.body : result, connection);
    headers = encodeHeaders(given, mark, MAX_CALL_HEADER_BYTES);
    body = bytes;
    if (mark === ARRAYS) partFlags = ARRAYS << MARK_SHIFT;
    return undefined;
  };

  call.hasBegun = call.isRunning = true;
  try {
    const source = call.request.headers.length < MIN_TRACE_BYTES ? undefined : request;
    const hooks = connection.use(HandlerHooks).all;
    if (source || hooks.length > 0 || mayBeInTrace()) {
      const work = async (): Promise<void> => answer(await handler(request));
      await handling(source, name, SERVER, () => around(hooks, name, request, work));
    } else {
      // Each further promise would cost small calls some per cent of their rate.
      const sending = answer(await handler(request));
      if (sending) await sending;
    }
  } catch (cause) {
    status = Status.application;
    headers = EMPTY;
    partFlags = 0;
    ({ appCode: code, body } = errorFor(connection, name, call, cause));
  }
  call.isRunning = false;

  const last = Math.max(body.length - MAX_CHUNK, 0);
  if (last > 0) await call.send(body.subarray(0, last), partFlags);
  call.reply(status, code, last > 0 ? body.subarray(last) : body, headers);
}

/** What the caller gets of an exception. One that the handler has not chosen to send is logged. */
function errorFor(connection: Connection, name: string, call: Incoming, cause: unknown): AppError {
  const own = cause instanceof AppError ? cause : undefined;
  const nested = own && sourceOf(own);
  if (own && !nested) return own;

  // The provider of a nested call may have shown this one more than this one's caller may see.
  const isHidden = call.request.strategy & HIDES_FAILURES && (!own || own.appCode === RAISED);
  const reference = `reference ${Math.random().toString(16).slice(2, 10)}`;

  // After the end of a call, its handler fails as a matter of course.
  if (!call.error) {
    const what = nested ? `passed on an error of ${nested}` : 'failed';
    const text = `the handler of ${name} has ${what}${isHidden ? ` (${reference})` : ''}: ${messageOf(cause)}`;
    connection.warn(new SinewError('application', text, { cause }));
  }

  if (isHidden) return new AppError(RAISED, `the provider has failed; its log has the details under the ${reference}`);
  return own ?? new AppError(RAISED, describe(cause));
}

function receiveArgument(call: Incoming): Promise<void> {
  call.widen();
  return new Promise((resolve) => {
    call.onChange = () => {
      if (call.isComplete || !call.isOpen) resolve();
    };
  });
}

/** An array is a result in JSON, so of the synchronous iterables only a generator is a stream. */
function isStream(result: unknown): result is Items {
  if (typeof result !== 'object' || result === null) return false;
  return Symbol.asyncIterator in result || (result as Record<symbol, unknown>)[Symbol.toStringTag] === 'Generator';
}

async function sendItems(call: Incoming, name: string, stream: Items, connection: Connection): Promise<void> {
  const items = iterate(stream);
  const stop = (): void => {
    dismiss(items);
  };

  // A source that is waiting for its next item, such as a subscription, is closed at once.
  call.signal.addEventListener('abort', stop);
  try {
    if (!(call.request.flags & ITEMS_OUT))
      throw new AppError(BAD_ARGUMENT, `${name} answers with a stream: call it as one`);
    while (call.isOpen) {
      const { done, value } = await items.next();
      if (done) return;
      await call.sendItem(packWithin(value, connection));
    }
  } finally {
    stop();
  }
}

function packWithin(value: unknown, connection: Connection): Packed {
  const limit = connection.config.maxCallBytes;
  const [bytes, mark] = forNode(pack(value), connection.welcome);
  if (bytes.length > limit) {
    const text = `the result has ${bytes.length} bytes, and its provider's maxCallBytes is ${limit}`;
    throw new AppError(TOO_LARGE, text + LARGER_DATA);
  }
  return [bytes, mark];
}

function describe(error: unknown): string {
  return (error instanceof Error ? `${error.name}: ${error.message}` : messageOf(error)).slice(0, 1024);
}
