import type { SinewError } from '../errors.js';
import type { Body, HeadersInit } from '../payload.js';
import type { Instance, ServiceOptions } from '../services/types.js';
import type { Timed } from '../topics/types.js';
import type { Request } from './request.js';
import type { AnsweredBy } from './result.js';

export type { Items } from './items.js';

/** The options of a call. Its `timeout` covers the whole call, streams included. Default: 10 s. */
export interface CallOptions extends Timed {
  /** Up to 4 KiB of headers. */
  readonly headers?: HeadersInit | undefined;

  /** Retries even a call that may have been executed. */
  readonly idempotent?: boolean | undefined;

  /** Waits for a provider until the timeout, instead of failing at once. */
  readonly patient?: boolean | undefined;

  /** Also calls a second provider if the first is unusually slow. This is only for idempotent calls. */
  readonly hedged?: boolean | undefined;

  /** Bypasses cached results. */
  readonly fresh?: boolean | undefined;

  /** Calls with the same key go to the same provider. A key has at most 256 bytes. */
  readonly key?: string | Uint8Array | undefined;

  /** How the node balances the load among the providers. Default: `'balanced'`. */
  readonly strategy?: 'balanced' | 'fastest' | 'round-robin' | undefined;

  /** From 0 to 255. Under overload, calls with a lower priority are refused first. Default: 128. */
  readonly priority?: number | undefined;

  /** The most bytes of answers in transit or unread, from 4 KiB to 1 MiB. Default: 256 KiB. */
  readonly window?: number | undefined;

  /** For a streaming call: the timeout covers only the opening. The provider must allow that. */
  readonly endless?: boolean | undefined;

  /**
   * For a stream of answers: cancels the call with `'timed-out'` once the loop has waited this many milliseconds while
   * the provider has sent nothing. For an endless stream, it counts from the acceptance on. By default there is no limit.
   */
  readonly idleTimeout?: number | undefined;

  /** Calls only this instance: a result of `lookup`, or the `answeredBy` of an earlier call. */
  readonly instance?: Instance | AnsweredBy | undefined;

  /** Calls only providers of this version, or fails. */
  readonly version?: string | undefined;

  /** The request that this call is made for. The call inherits its deadline, its trace context and its signal. */
  readonly parent?: Request | undefined;
}

/** The options of `gather`. */
export interface GatherOptions extends Omit<CallOptions, 'key' | 'strategy' | 'endless' | 'instance'> {
  /** Ends after this many answers. By default, all providers are awaited. */
  readonly answers?: number | undefined;
}

/** One provider's answer to `gather`: either a result or an error. */
export type Answer = {
  /** The id of the provider's node. */
  readonly node: string;

  /** The id of the providing client. */
  readonly provider: string;

  /**
   * Tells apart the clients that share the id `provider`, as in a result of `lookup`. It is absent from the error that
   * stands for all providers of a node that has not answered.
   */
  readonly instance?: string | undefined;
} & (
  { readonly result: Body; readonly error?: undefined } | { readonly result?: undefined; readonly error: SinewError }
);

/**
 * Executes a call. It returns a payload, a {@link Reply}, or a promise of one of them. To answer with a stream, it
 * returns an async iterable or is a generator.
 */
export type Handler = (request: Request) => unknown;

/** Lets the callers' nodes cache results. Calls are equal if their logins, arguments and headers in `vary` are. */
export interface Cache {
  /** How long a result is cached, in milliseconds. */
  readonly ttl: number;

  /** How long an `AppError` is cached. By default it is not. */
  readonly errorTtl?: number | undefined;

  /** The largest result to cache. Default: 1 MiB. */
  readonly maxBytes?: number | undefined;
  readonly vary?: readonly string[] | undefined;

  /** A result is the same for all callers, so any login may get it. This takes one entry of `vary`. */
  readonly shared?: boolean | undefined;
}

/** What a procedure takes and returns, as JSON Schemas of 2020-12 with at most 60 KiB in total. No value is checked. */
export interface Schema {
  readonly argument?: object | undefined;
  readonly result?: object | undefined;

  /** An item that the caller streams. */
  readonly inputItem?: object | undefined;

  /** An item that the handler streams. */
  readonly outputItem?: object | undefined;
}

/** The options of `serve`. */
export interface ServeOptions extends ServiceOptions {
  /** The metadata `version`, which callers can ask for and the metrics show. */
  readonly version?: string | undefined;

  /** Its share of the calls, relative to the other providers: from 0 to 10,000. Default: 100. */
  readonly weight?: number | undefined;

  /** What `describe`, `sinew svc get`, the console and the OpenAPI document show. */
  readonly schema?: Schema | undefined;

  /** How many calls run at once, from 1 to 1,024. Default: 64. */
  readonly concurrency?: number | undefined;

  /** A call may be executed twice without harm, so nodes retry it. */
  readonly idempotent?: boolean | undefined;
  readonly cache?: Cache | undefined;

  /** Accepts streams without a deadline from callers who ask for that. */
  readonly endless?: boolean | undefined;
}

/** A `'degraded'` provider is called only if there is no better one, and one that is `'down'` is not called. */
export type Health = 'good' | 'degraded' | 'down';
