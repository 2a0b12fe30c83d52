// Turns the arguments of a call into what its request needs, and its reply into an error.

import { checkChoice, checkNumber, checkOptions, checkText, checkTopic } from '../check.js';
import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import { AppError, type ErrorCode, type Executed, invalid, LARGER_DATA, ProviderLost } from '../errors.js';
import { received, refused, SinewError } from '../errors.js';
import { checkSize, encode, encodeHeaders, entryForNode, type HeadersInit, pack, toRecord } from '../payload.js';
import { traced } from '../trace.js';
import { EMPTY, type Id, Reader, textAt } from '../wire/bytes.js';
import { DECLINED, ENDLESS, FRESH, HEDGE, IDEMPOTENT, INSTANCE, ITEMS_IN, ITEMS_OUT } from '../wire/calls.js';
import { MAX_CALL_HEADER_BYTES, MAX_VERSION, type Outcome, Status, STRATEGIES } from '../wire/calls.js';
import { type Refusal, refusal } from '../wire/control.js';
import { keyOf } from '../wire/peer.js';
import type { CallOptions } from './types.js';

const STICKY = 3;
const ALL = 4;

const VERSION_HEADER = 'Sinew-Version';

const OPTIONS = [
  'timeout',
  'signal',
  'headers',
  'idempotent',
  'patient',
  'hedged',
  'fresh',
  'key',
  'strategy',
  'priority',
  'window',
  'endless',
  'idleTimeout',
  'instance',
  'version',
  'parent',
  'raw',
  'answers',
] as const;

/** Everything that is needed to send a call, or to send it again. */
export interface Spec {
  readonly procedure: string;
  readonly name: Uint8Array;
  readonly flags: number;
  readonly strategy: number;
  readonly priority: number;
  readonly target: Id;
  readonly answers: number;
  readonly window: number | undefined;
  readonly key: Uint8Array;
  readonly headers: Uint8Array;
  readonly version: string | undefined;
  readonly body: Uint8Array;
  readonly until: number;
  readonly idleTimeout: number;
  readonly isEndless: boolean;
  readonly isPatient: boolean;
  readonly signal: AbortSignal | undefined;

  /** With these, the headers can be made again after a hook has changed them. */
  readonly options: CallOptions;
  readonly mark: number;
}

/**
 * @param streams - The flags for the directions that have a stream.
 * @param answers - For a call to all providers, how many answers are wanted.
 */
export function specify(
  connection: Connection,
  procedure: string,
  argument: unknown,
  options: CallOptions,
  streams: number,
  answers?: number,
): Spec {
  checkOptions<CallOptions & { raw?: boolean; answers?: number }>(options, OPTIONS);

  const { config } = connection;
  const { instance, key, parent, window } = options;
  const isEndless = options.endless === true && (streams & (ITEMS_IN | ITEMS_OUT)) !== 0 && answers === undefined;
  if (instance && answers !== undefined) throw invalid('a call to all providers cannot name an instance');
  if (options.idleTimeout !== undefined && !(streams & ITEMS_OUT)) throw invalid('idleTimeout is for streams');

  const chosen = STRATEGIES.indexOf(checkChoice('strategy', options.strategy ?? 'balanced', STRATEGIES));
  const hasOwnTimeout = !parent || options.timeout !== undefined || parent.timeLeft === Infinity;
  const timeout = hasOwnTimeout ? checkNumber('timeout', options.timeout ?? config.callTimeout, 1) : Infinity;

  const [body, mark] = streams & ITEMS_IN ? [EMPTY, 0] : pack(argument);
  const { headers, version } = headersOf(options, options.headers, mark);
  const spec = {
    procedure,
    name: checkTopic(procedure),
    flags:
      streams |
      (options.idempotent ? IDEMPOTENT : 0) |
      (options.hedged ? HEDGE : 0) |
      (options.fresh ? FRESH : 0) |
      (instance ? INSTANCE : 0),
    strategy: answers !== undefined ? ALL : instance || key !== undefined ? STICKY : chosen,
    priority: checkNumber('priority', options.priority ?? 128, 0, 255),
    target: instance ? BigInt(instance.instance) : 0,
    answers: isEndless ? ENDLESS : checkNumber('answers', answers ?? 0, 0, ENDLESS - 1),
    window: window === undefined ? undefined : checkNumber('window', window, 4 << 10, 1 << 20),
    key: instance ? keyOf(instance.provider) : encode(key),
    headers,
    version,
    body,
    until: now() + Math.min(timeout, parent?.timeLeft ?? Infinity),
    idleTimeout: checkNumber('idleTimeout', options.idleTimeout ?? Infinity, 1, Infinity),
    isEndless,
    isPatient: options.patient === true,
    signal: options.signal ?? parent?.signal,
    options,
    mark,
  };
  checkSize('the key', spec.key.length, 256);
  checkSize('the argument', spec.body.length, config.maxCallBytes, LARGER_DATA);
  return spec;
}

/** The call as the current node takes it. */
export function specForNode(spec: Spec, { welcome }: Connection): Spec {
  const { headers, payload: body } = entryForNode({ ...spec, payload: spec.body }, welcome);
  return { ...spec, headers, body };
}

/** Adds the trace and the version to the given headers. */
export function headersOf(
  { parent, version }: CallOptions,
  given: HeadersInit | undefined,
  mark: number,
): Pick<Spec, 'headers' | 'version'> {
  let headers = toRecord(traced(given, parent));
  if (version !== undefined) headers = { ...headers, [VERSION_HEADER]: checkText('version', version, MAX_VERSION) };

  const wanted = headers?.[VERSION_HEADER];
  return {
    headers: encodeHeaders(headers, mark, MAX_CALL_HEADER_BYTES),
    version: wanted === undefined ? undefined : textAt(encode(wanted)),
  };
}

export function refusalOf({ status, body }: Outcome): Refusal | undefined {
  if (status !== Status.refused) return undefined;
  try {
    return refusal.read(new Reader(body));
  } catch {
    return { type: 'Unavailable', text: 'the call was refused for a reason that this client does not know' };
  }
}

/** The error for a call that has not succeeded. */
export function failure(procedure: string, outcome: Outcome, retryAfter = 0, version?: string): SinewError {
  const { status, code, body } = outcome;
  const reason = textAt(body.subarray(0, 1024));
  const error = (kind: ErrorCode, text: string, executed: Executed = 'no'): SinewError => {
    return new SinewError(kind, `${procedure}: ${text}`, { executed, ...(kind === 'overloaded' && { retryAfter }) });
  };

  // Names the missing nodes that may have a provider.
  const missing = /;.*/.exec(reason)?.[0] ?? '';

  switch (status) {
    case Status.application:
      return received(new AppError(code, body), procedure);
    case Status.noProvider:
      return error('no-provider', `nobody provides it${version ? ` in version ${version}` : ''}${missing}`);
    case Status.noPeers:
      return error('no-provider', `the node knows no provider, and has no peers that it could ask${missing}`);
    case Status.notSent:
      return error(code === DECLINED ? 'no-provider' : 'unavailable', reason);
    case Status.overloaded:
      return error('overloaded', 'its providers are overloaded');
    case Status.timedOut:
      return error('timed-out', 'timed out', code === 0 ? 'no' : 'maybe');
    case Status.cancelled:
      return error('cancelled', 'cancelled', 'maybe');
    case Status.panicked:
      return error('application', `its handler has crashed: ${reason}`, 'yes');
    case Status.refused:
      return refused(refusalOf(outcome));
    default:
      return new ProviderLost(`${procedure}: the outcome is unknown: ${reason}`);
  }
}
