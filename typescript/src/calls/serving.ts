import { checkChoice, checkNumber, checkOptions, checkText } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import { shareClass } from '../copies.js';
import type { Connection, Part } from '../core/connection.js';
import { nothing } from '../core/abort.js';
import type { Link } from '../core/link.js';
import { invalid, messageOf, type SinewError } from '../errors.js';
import { encode } from '../payload.js';
import { builtIn } from '../platform.js';
import { Announcement, asRecord, Leases, SERVICE_OPTIONS } from '../services/lease.js';
import { EMPTY, type Id, textAt } from '../wire/bytes.js';
import { ACCEPTED, DESCRIBE, INQUIRY, MAX_VERSION, readCallFrame, type RequestFrame } from '../wire/calls.js';
import { DEFAULT_WEIGHT, SET_WEIGHT, Status, WEIGHT, writeHeld } from '../wire/calls.js';
import { type ControlOf, HEALTHS } from '../wire/control.js';
import { Caller } from './caller.js';
import { execute } from './execute.js';
import { type Host, Incoming } from './incoming.js';
import { checkSchema } from './schema.js';
import { Shares } from './shares.js';
import { Stopping } from './stopping.js';
import type { Cache, Handler, Health, ServeOptions } from './types.js';

const MAX_VARY = 8;
const MAX_WEIGHT = 10_000;

/** The entry of `vary` that marks results as the same for all logins. */
const SHARED = '$shared';

/**
 * Serves a procedure, and waits until the node has confirmed that. An exception in the handler fails only its call.
 *
 * @example
 * ```ts
 * await serve(client, 'math.root', (request) => Math.sqrt(request.json<number>()));
 * ```
 */
export async function serve(
  client: Client,
  name: string,
  handler: Handler,
  options: ServeOptions = {},
): Promise<Serving> {
  const provider = connectionOf(client).use(Provider);
  checkOptions(options, [
    ...SERVICE_OPTIONS,
    'concurrency',
    'idempotent',
    'cache',
    'endless',
    'version',
    'weight',
    'schema',
  ]);
  return new Serving(provider, name, handler, options).open(options.signal);
}

/** A procedure that is served. Closing it withdraws the procedure, and waits for its open calls. */
export class Serving extends Announcement {
  static {
    shareClass(this, 'Serving');
  }

  readonly #provider: Provider;
  readonly #handler: Handler;
  readonly #serve: Omit<ControlOf<'Serve'>, 'metadata'>;
  readonly #schema: unknown;
  readonly #allowsEndless: boolean;
  readonly #host: { -readonly [K in keyof Host]: Host[K] };
  readonly #open = new Set<Incoming>();
  readonly #waiting = new Set<Incoming>();

  /** A handler cannot be stopped. These calls have ended, but their handlers still occupy a slot. */
  readonly #held = new Set<Incoming>();
  #running = 0;

  /** @internal */
  constructor(provider: Provider, name: string, handler: Handler, options: ServeOptions) {
    super(provider.leases, name, { ...options, metadata: rolloutMetadata(options) });
    if (typeof handler !== 'function') throw invalid('the handler is no function');

    this.#provider = provider;
    this.#handler = handler;
    this.#schema = options.schema && checkSchema(options.schema);
    this.#allowsEndless = options.endless ?? false;
    this.#serve = {
      ...this.offer,
      type: 'Serve',
      concurrency: checkNumber('concurrency', options.concurrency ?? 64, 1, 1024),
      idempotent: options.idempotent ?? false,
      cache: options.cache && checkCache(options.cache),
    };
    this.#host = {
      load: 0,
      health: 0,
      ended: (call) => {
        this.#ended(call);
      },
    };
  }

  /** The calls that are running or waiting here. */
  get openCalls(): number {
    return this.#open.size;
  }

  /** Tells the callers' nodes how well the procedure works. */
  setHealth(health: Health): void {
    this.#host.health = HEALTHS.indexOf(checkChoice('health', health, HEALTHS));
    if (this.isAnnounced) this.connection.link?.send({ type: 'ServeHealth', lease: this.offer.lease, health });
  }

  /** Always fails: the metadata of a procedure is fixed. */
  override update(): Promise<void> {
    return Promise.reject(invalid(`${this.name} is a procedure, whose metadata cannot be updated`));
  }

  /** @internal */
  override granted(ttl: number, link: Link): void {
    const isNew = !this.isAnnounced;
    super.granted(ttl, link);
    if (isNew && this.#host.health !== 0) this.setHealth(HEALTHS[this.#host.health] ?? 'good');
    if (isNew && this.#held.size > 0) this.#reportHeld();
  }

  /** @internal Starts, queues or refuses a call. */
  admit(request: RequestFrame, link: Link): void {
    if (request.strategy & INQUIRY) {
      this.#answerInquiry(new Incoming(this.connection, link, request, { ...this.#host, ended: nothing }));
      return;
    }

    const { concurrency } = this.#serve;
    const call = new Incoming(this.connection, link, request, this.#host);
    this.#provider.open.set(call.call, call);
    this.#open.add(call);

    if (call.isEndless && !this.#allowsEndless) {
      call.refuse({ type: 'Unavailable', text: 'this procedure takes no endless stream' });
    } else if (this.#running < concurrency) {
      this.#start(call);
    } else if (!call.isEndless && this.#waiting.size < concurrency) {
      // The node has sent it before it learned that a slot is still occupied.
      this.#waiting.add(call);
    } else {
      call.reply(Status.overloaded, 0, EMPTY);
    }
  }

  /** @internal */
  protected override message(): ControlOf<'Serve'> {
    return { ...this.#serve, metadata: this.offer.metadata };
  }

  /** @internal */
  protected override async drain(until: number): Promise<void> {
    await this.connection.linger(() => this.#open.size === 0, until);
    for (const call of this.#open) call.withdraw();
  }

  #answerInquiry(call: Incoming): void {
    const inquiry = call.request.strategy & INQUIRY;
    if (inquiry === DESCRIBE) {
      const host = (builtIn('node:os') as { hostname(): string } | undefined)?.hostname();
      call.reply(Status.ok, 0, encode({ host, health: HEALTHS[this.#host.health], schema: this.#schema }));
    } else if (inquiry === SET_WEIGHT) {
      this.#setWeight(textAt(call.request.body)).then(
        () => {
          call.reply(Status.ok, 0, EMPTY);
        },
        (error: unknown) => {
          call.refuse({ type: 'Unavailable', text: messageOf(error) });
        },
      );
    } else {
      call.refuse({ type: 'Unavailable', text: 'the provider does not know this inquiry' });
    }
  }

  /** An operator names a client, so this changes all its procedures with this name and version. */
  async #setWeight(text: string): Promise<void> {
    const weight = /^\d+$/.test(text) ? Number(text) : NaN;
    const { version } = this.ownMetadata;
    const namesakes = [...this.#provider.leases.all.values()].filter(
      (lease): lease is Serving =>
        lease instanceof Serving && lease.name === this.name && lease.ownMetadata.version === version && !lease.isOver,
    );
    await Promise.all(namesakes.map((serving) => serving.weigh(weight)));
  }

  /** @internal It is not private, because a namesake may be from another copy of the package. */
  async weigh(weight: number): Promise<void> {
    await super.update(rolloutMetadata({ metadata: this.ownMetadata, weight }));
  }

  /** @internal */
  get ownMetadata(): Record<string, string> {
    return Object.fromEntries(this.offer.metadata);
  }

  #start(call: Incoming): void {
    this.#running++;
    if (call.isEndless) call.write({ type: 'Data', flags: ACCEPTED, call: call.call, body: EMPTY });

    void execute(this.connection, this.name, this.#handler, call).then(() => {
      this.#running--;
      if (this.#held.delete(call)) this.#reportHeld();

      const [next] = this.#waiting;
      if (next && this.#waiting.delete(next)) this.#start(next);
    });
  }

  #ended(call: Incoming): void {
    this.#provider.open.delete(call.call);
    this.#open.delete(call);
    this.#waiting.delete(call);
    if (call.isRunning) {
      this.#held.add(call);
      this.#reportHeld();
    }

    this.#host.load = this.#open.size + this.#held.size;
    if (!this.isAnnounced) this.connection.changed.wake();
  }

  #reportHeld(): void {
    const { link } = this.connection;
    if (link && this.isAnnounced) writeHeld(link.batch(), this.offer.lease, this.#held.size);
  }
}

/** @internal The calls that a client has received. */
export class Provider implements Part {
  static readonly key = 'Provider';

  readonly open = new Map<Id, Incoming>();

  readonly leases: Leases;
  readonly #stopping: Stopping;

  constructor(connection: Connection) {
    this.leases = connection.use(Leases);
    connection.parts.add(this);

    // The other parts that finish are the runners of jobs, which leave the connection when their handlers have ended.
    const hasRunners = (): boolean => [...connection.parts].some((part) => part !== this && part.finish !== undefined);
    const stopping = new Stopping(connection, () => this.open.size > 0 || hasRunners());
    this.#stopping = stopping;

    const caller = connection.use(Caller);
    const serves = (name: string): boolean =>
      [...this.leases.all.values()].some((lease) => lease.name === name && lease instanceof Serving) ||
      stopping.has(name);
    const shares = new Shares(connection, caller, serves);
    const perform = caller.perform.bind(caller);

    caller.perform = (spec, ...rest) => {
      const admit = (): ReturnType<typeof perform> => shares.admit(spec, () => perform(spec, ...rest));
      return serves(spec.procedure) ? stopping.use(spec, admit) : admit();
    };
    caller.readFrame = readCallFrame;
    caller.onIncoming = (frame, link) => {
      if (frame.type !== 'Request') {
        this.open.get(frame.call)?.handle(frame);
        return;
      }

      const serving = this.leases.all.get(Number(frame.target));
      if (serving instanceof Serving) serving.admit(frame, link);
      else new Incoming(connection, link, frame, NO_HOST).withdraw();
    };
  }

  finish(until: number): Promise<unknown> {
    const procedures = [...this.leases.all.values()].filter((lease) => lease.isProcedure);
    return this.#stopping.stop(procedures, until);
  }

  down(_: Link, error: SinewError): void {
    for (const call of this.open.values()) call.abandon(error);
  }
}

const NO_HOST: Host = { load: 0, health: 0, ended: () => undefined };

/** The metadata with the version and the weight. */
function rolloutMetadata({ metadata, version, weight }: ServeOptions): Record<string, string> {
  const all = new Map(Object.entries(asRecord(metadata) ?? {}));
  if (version !== undefined) all.set('version', checkText('version', version, MAX_VERSION));

  if (weight !== undefined && !Number.isInteger(weight)) throw invalid('weight is a whole number, and 100 by default');
  if (weight === DEFAULT_WEIGHT) all.delete(WEIGHT);
  else if (weight !== undefined) all.set(WEIGHT, String(checkNumber('weight', weight, 0, MAX_WEIGHT)));
  return Object.fromEntries(all);
}

function checkCache({ ttl, errorTtl = 0, maxBytes = 1 << 20, vary = [], shared }: Cache): ControlOf<'Serve'>['cache'] {
  if (shared) vary = [...vary, SHARED];
  if (vary.length > MAX_VARY) throw invalid(`vary names ${vary.length} headers, and the limit is ${MAX_VARY}`);
  return {
    ttlMs: checkNumber('ttl', ttl, 0),
    negativeTtlMs: checkNumber('errorTtl', errorTtl, 0),
    maxBytes: checkNumber('maxBytes', maxBytes, 0),
    vary: vary.map((header) => checkText('a header in vary', header, 255)),
  };
}
