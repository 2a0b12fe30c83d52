import { invalid } from './errors.js';
import { Answers, toAnswer, toResult } from './calls/answers.js';
import { Caller } from './calls/caller.js';
import { Input } from './calls/input.js';
import { Result } from './calls/result.js';
import { specify } from './calls/spec.js';
import type { Answer, CallOptions, GatherOptions, Items } from './calls/types.js';
import { checkTimeout } from './check.js';
import { BUILD } from './copies.js';
import { now } from './core/alarms.js';
import { Connection } from './core/connection.js';
import { Resource } from './core/feed.js';
import type { Observable } from './core/observable.js';
import type { Status } from './core/status.js';
import { renewTokens } from './core/tokens.js';
import { configure, type ConnectOptions } from './options.js';
import { Publisher } from './topics/publisher.js';
import { type Subscription, Subscriptions } from './topics/subscription.js';
import type { PublishOptions, Report, SubscribeOptions, Timed } from './topics/types.js';
import { ITEMS_IN, ITEMS_OUT, type ReplyFrame } from './wire/calls.js';

/**
 * Returns a client at once, which connects in the background. Its operations wait for the connection.
 *
 * @throws SinewError if an option is invalid.
 *
 * @example
 * ```ts
 * const client = connect({ servers: ['wss://a.example', 'wss://b.example'], token: () => auth.accessToken() });
 * await client.publish('lights.hall', { on: true });
 * ```
 */
export function connect(options: ConnectOptions = {}): Client {
  const client = new Client(options);
  client.internals.connection.reconnector.start();
  return client;
}

/** @internal The connection of the client that a function has got as its first argument. */
export function connectionOf(client: Partial<Client> | undefined): Connection {
  const internals = client?.internals;
  if (internals?.build === BUILD) return internals.connection;
  if (!client?.publishAcked) throw invalid('the first argument must be the client, which connect() returns');

  const other = internals ? `sinew ${internals.build}` : 'an earlier version of sinew';
  throw invalid(`the client is from ${other}, but this function is from sinew ${BUILD}: install only one version`);
}

/**
 * A connection to the mesh. It reconnects by itself, and restores its subscriptions and services.
 *
 * What many pages do not need is a function that takes the client, such as {@link serve} and {@link lookup}. A bundler
 * can leave an unused function out, but not an unused method.
 *
 * In payloads, arguments and results, bytes stay bytes, a string becomes UTF-8, and anything else becomes JSON. Times
 * are milliseconds, and operations fail with a {@link SinewError}.
 */
export class Client extends Resource {
  /** The state of the connection. */
  readonly status: Observable<Status>;

  /** @internal Other copies of the package read it too, so its name and `build` stay the same in all versions. */
  readonly internals: { readonly build: string; readonly connection: Connection };

  readonly #connection: Connection;
  readonly #publisher: Publisher;
  readonly #subscriptions: Subscriptions;
  readonly #caller: Caller;
  #closing: Promise<void> | undefined;

  /** @internal */
  constructor(options: ConnectOptions) {
    super();
    const connection = new Connection(configure(options));
    this.internals = { build: BUILD, connection };
    this.#connection = connection;
    this.status = connection.status;

    renewTokens(connection);
    this.#subscriptions = new Subscriptions(connection);
    this.#publisher = new Publisher(connection);
    this.#caller = connection.use(Caller);
  }

  /** The id that others see as `publisher` and `caller`. It is known from the first connection on. */
  get id(): string | undefined {
    return this.#connection.id;
  }

  /**
   * Waits until the client is connected. It fails once all servers have failed, unless `wait` is set. The client goes
   * on trying in either case, unless it has closed because its login was refused.
   */
  async ready({
    wait,
    timeout = Infinity,
    signal,
  }: Timed & { readonly wait?: boolean | undefined } = {}): Promise<void> {
    const connection = this.#connection;
    const { failedRounds } = connection;
    const isConnected = (): boolean => {
      if (!wait && !connection.link && connection.failure && connection.failedRounds > failedRounds)
        throw connection.failure;
      return connection.link !== undefined;
    };
    await connection.changed.wait(isConnected, { until: now() + checkTimeout('timeout', timeout), signal });
  }

  /** Queues a message, which each subscriber gets at most once. It waits up to `sendTimeout` for room. */
  publish(topic: string, payload?: unknown, options?: PublishOptions): Promise<void> {
    return this.#publisher.publish(topic, payload, options);
  }

  /** Publishes a message, and reports for how many subscribers it was queued. */
  publishReported(topic: string, payload?: unknown, options: PublishOptions = {}): Promise<Report> {
    return this.#publisher.report(topic, payload, options, false);
  }

  /** Publishes a message, and reports how many subscribers have read it within the timeout, by default 5 s. */
  publishAcked(topic: string, payload?: unknown, options: PublishOptions & Timed = {}): Promise<Report> {
    return this.#publisher.report(topic, payload, options, true);
  }

  /** Waits until the node has processed all that was published. It fails if some of that was denied or may be lost. */
  flush(options: Timed = {}): Promise<void> {
    return this.#publisher.flush(options);
  }

  /** Subscribes to topics: `*` matches one token, and a final `>` one or more. A refusal ends the loop with an error. */
  subscribe(pattern: string, options: SubscribeOptions = {}): Subscription {
    return this.#subscriptions.subscribe(pattern, options);
  }

  /**
   * Calls one provider, and returns its result as {@link Result.value} reads it. With `raw: true` it returns the
   * `Result` instead, which has the exact bytes, the headers and `answeredBy`. An error says whether the call was `executed`.
   */
  call(name: string, argument: unknown, options: CallOptions & { readonly raw: true }): Promise<Result>;
  call<T = unknown>(name: string, argument?: unknown, options?: CallOptions): Promise<T>;
  async call(name: string, argument?: unknown, options: CallOptions & { raw?: boolean } = {}): Promise<unknown> {
    return resultOf(await this.#caller.begin(specify(this.#connection, name, argument, options, 0)), options.raw);
  }

  /** Sends one argument, and receives a stream of answers. */
  callStream(name: string, argument?: unknown, options: CallOptions = {}): Answers {
    const spec = specify(this.#connection, name, argument, options, ITEMS_OUT);
    return new Answers(this.#caller, spec, undefined, toResult);
  }

  /** Sends items, and receives answers at the same time. An exception in `items` cancels the call, and is rethrown. */
  exchange(name: string, items: Items, options: CallOptions = {}): Answers {
    const spec = specify(this.#connection, name, undefined, options, ITEMS_IN | ITEMS_OUT);
    return new Answers(this.#caller, spec, new Input(name, items, this.#connection), toResult);
  }

  /** Sends items, and returns the one result, as {@link call} does. */
  upload(name: string, items: Items, options: CallOptions & { readonly raw: true }): Promise<Result>;
  upload<T = unknown>(name: string, items: Items, options?: CallOptions): Promise<T>;
  async upload(name: string, items: Items, options: CallOptions & { raw?: boolean } = {}): Promise<unknown> {
    const spec = specify(this.#connection, name, undefined, options, ITEMS_IN);
    return resultOf(await this.#caller.begin(spec, new Input(name, items, this.#connection)), options.raw);
  }

  /** Calls all providers, and yields their answers as they arrive. */
  gather(name: string, argument?: unknown, options: GatherOptions = {}): Answers<Answer> {
    const spec = specify(this.#connection, name, argument, options, ITEMS_OUT, options.answers ?? 0);
    return new Answers(this.#caller, spec, undefined, (item) => toAnswer(name, item));
  }

  /** Waits until the client is closed. It fails if a node has shut the client out. */
  async waitClosed(): Promise<void> {
    await this.#connection.linger(() => false, Infinity);

    const { error } = this.status.get();
    if (error) throw error;
  }

  /**
   * Lets the running handlers finish, sends what is queued, and disconnects. That ends all loops, and fails the calls
   * that are still unanswered. It is safe at any moment.
   *
   * @throws SinewError, from the first call only, if a message since the last flush was denied, was not stored, or may be
   * lost.
   */
  close(): Promise<void> {
    return this.#closing?.catch(() => undefined) ?? (this.#closing = this.#close());
  }

  async #close(): Promise<void> {
    const connection = this.#connection;
    const { closeTimeout } = connection.config;

    // Handlers may still publish, call and update announcements, so the rest of the client stays usable until they have ended.
    const until = now() + closeTimeout;
    await Promise.all([...connection.parts].map(async (part) => part.finish?.(until)));

    for (const part of connection.parts) part.finished?.();
    this.#subscriptions.closed();
    this.#publisher.confirm();
    await connection.shutDown(now() + closeTimeout);
    if (this.#publisher.problem) throw this.#publisher.problem;
  }
}

function resultOf({ body, headers, answeredBy }: ReplyFrame, isRaw: boolean | undefined): unknown {
  const result = new Result(body, headers, 0, answeredBy);
  return isRaw ? result : result.value();
}
