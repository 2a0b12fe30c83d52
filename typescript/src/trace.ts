// Passes the W3C trace context from a handler's call or job on to what the handler sends.
//
// The package depends neither on OpenTelemetry nor on Node.js. It uses the objects that version 1 of the OpenTelemetry
// API shares between its copies through a global symbol, and asks the platform for AsyncLocalStorage at run time.

import { messageOf } from './errors.js';
import { type Envelope, type HeadersInit, toRecord } from './payload.js';
import { builtIn } from './platform.js';
import { utf8 } from './wire/bytes.js';

type Trace = Readonly<{ traceparent: string; tracestate?: string }>;

type Storage = {
  getStore(): Trace | undefined;
  run<T>(trace: Trace | undefined, work: () => T): T;
};

type Span = {
  spanContext(): { traceId: string; spanId: string; traceFlags: number; traceState?: { serialize(): string } };
  recordException(error: unknown): void;
  setStatus(status: { code: number; message: string }): void;
  end(): void;
};

type Context = {
  getValue(key: symbol): Span | undefined;
  setValue(key: symbol, span: Span): Context;
  deleteValue(key: symbol): Context;
};

type Getter = { keys(trace: Trace): string[]; get(trace: Trace, key: keyof Trace): string | undefined };

/** Each part is there once the program has registered it. */
type OpenTelemetry = {
  context?: { active(): Context; with<T>(context: Context, work: () => T): T };
  propagation?: { extract(context: Context, trace: Trace, getter: Getter): Context };
  trace?: { getTracer(name: string): { startSpan(name: string, options: { kind: number }, parent: Context): Span } };
};

// The kinds of a span, and the status of a failed one.
export const SERVER = 1;
export const CONSUMER = 4;
const ERROR = 2;

/** The standard asks for no more. A caller could otherwise leave a handler no room for the headers of its own calls. */
const MAX_STATE_BYTES = 512;

/** A later version may append fields. */
const VALID_PARENT = /^(?!ff|00.{54})[\da-f]{2}(-(?!0{32})[\da-f]{32}-(?!0{16})[\da-f]{16}-[\da-f]{2})(-|$)/;

const API = Symbol.for('opentelemetry.js.api.1');
const SPAN = Symbol.for('OpenTelemetry Context Key SPAN');

/** The storage is made for the first traced handler, because Node.js 20 slows all promises down once it is in use. */
const STORAGE = Symbol.for('sinew.trace');

/** All copies of the package share the storage, because a handler may use a client of another copy. */
const shared = globalThis as { [STORAGE]?: Storage | undefined };

function openTelemetry(): OpenTelemetry | undefined {
  return (globalThis as { [API]?: OpenTelemetry })[API];
}

/** False as long as the program has had no traced handler, and has not set up OpenTelemetry. */
export function mayBeInTrace(): boolean {
  return shared[STORAGE] !== undefined || openTelemetry() !== undefined;
}

function traceOf(parent: string | undefined, tracestate: string | undefined): Trace | undefined {
  const ids = parent && VALID_PARENT.exec(parent)?.[1];
  if (!ids) return undefined;
  return { traceparent: `00${ids}`, ...(tracestate && utf8(tracestate).length <= MAX_STATE_BYTES && { tracestate }) };
}

/** The program's own span, or else the trace of the running handler. */
function current(): Trace | undefined {
  const span = openTelemetry()?.context?.active().getValue(SPAN)?.spanContext();
  const parent = span && `00-${span.traceId}-${span.spanId}-${span.traceFlags.toString(16).padStart(2, '0')}`;
  return traceOf(parent, span?.traceState?.serialize()) ?? shared[STORAGE]?.getStore();
}

/** The headers of a call, message or job with the current trace, unless they or `parent` name another. */
export function traced(headers: HeadersInit | undefined, parent?: Envelope): HeadersInit | undefined {
  if (!parent && !mayBeInTrace()) return headers;

  let trace = current();
  const { traceparent, tracestate } = parent?.headers ?? {};
  const isOtherTrace = traceparent && traceparent.slice(3, 35) !== trace?.traceparent.slice(3, 35);
  if (isOtherTrace) trace = { traceparent, ...(tracestate && { tracestate }) };
  if (!trace) return headers;

  const given = toRecord(headers);
  return given?.traceparent === undefined ? { ...trace, ...given } : given;
}

/**
 * Runs a handler in the trace of its call or job, and never in that of the code that has connected or served. A program
 * with OpenTelemetry also gets a span.
 */
export function handling<T>(
  source: Envelope | undefined,
  name: string,
  kind: number,
  work: () => Promise<T>,
): Promise<T> {
  const trace = source && traceOf(source.headers.traceparent, source.headers.tracestate);
  if (trace && !shared[STORAGE]) {
    const hooks = builtIn('node:async_hooks') as { AsyncLocalStorage: new () => Storage } | undefined;
    shared[STORAGE] = hooks && new hooks.AsyncLocalStorage();
  }

  const storage = shared[STORAGE];
  const run = (): Promise<T> => (storage ? storage.run(trace, work) : work());
  const api = openTelemetry();
  const contexts = api?.context;
  if (!contexts) return run();

  const outside = contexts.active().deleteValue(SPAN);
  const remote = trace && api.propagation?.extract(outside, trace, { keys: Object.keys, get: (all, key) => all[key] });
  if (!remote?.getValue(SPAN) || !api.trace) return contexts.with(outside, run);

  const span = api.trace
    .getTracer('sinew')
    .startSpan(`${kind === SERVER ? 'handle' : 'process'} ${name}`, { kind }, remote);
  return recorded(span, () => contexts.with(remote.setValue(SPAN, span), run));
}

async function recorded<T>(span: Span, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    span.recordException(error instanceof Error ? error : messageOf(error));
    span.setStatus({ code: ERROR, message: messageOf(error) });
    throw error;
  } finally {
    span.end();
  }
}
