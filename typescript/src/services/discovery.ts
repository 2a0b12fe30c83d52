import { checkNumber, checkTimeout, checkTopic, MAX_U32 } from '../check.js';
import { now } from '../core/alarms.js';
import type { Connection, Part } from '../core/connection.js';
import type { Abortable } from '../core/feed.js';
import type { Link } from '../core/link.js';
import { refused, SinewError } from '../errors.js';
import { checkSize } from '../payload.js';
import type { Timed } from '../topics/types.js';
import { utf8 } from '../wire/bytes.js';
import { type Control, type ControlOf, useAllMessages } from '../wire/control.js';
import type { Found, Instances, LookupReport, Service, Services, Settled } from './types.js';

/** A node allows each client 64 lookups, and fewer requests to settle. */
const MAX_OPEN = 64;
const MAX_SETTLING = 8;

/** How long after its deadline an answer may arrive. */
const GRACE = 500;

const WARNING_INTERVAL = 60_000;

type Lookup = ControlOf<'LookupResult' | 'LookupReported'>;

/** Questions to the node, which are asked again after a reconnect. */
export class Discovery implements Part {
  static readonly key = 'Discovery';

  readonly #connection: Connection;

  /** The open questions of this link, each with its answer once that has come. */
  readonly #open = new Map<number, { answer?: Control; readonly isSettle: boolean }>();
  #last = 0;
  #nextWarning = 0;

  constructor(connection: Connection) {
    this.#connection = connection;
    useAllMessages(connection.config.codec);
    connection.parts.add(this);

    const answered = (request: number, answer: Control): void => {
      Object.assign(this.#open.get(request) ?? {}, { answer });
      this.#open.delete(request);
    };
    for (const type of ['LookupResult', 'LookupReported', 'ServicePage', 'ServicesFound'] as const) {
      connection.onControl(type, (answer) => {
        answered(answer.request, answer);
      });
    }
    connection.onControl('Settled', (answer) => {
      answered(Number(answer.nonce), answer);
    });
  }

  down(): void {
    this.#open.clear();
  }

  async lookup(name: string, options: Timed): Promise<Instances> {
    const answer = await this.#askFor(name, options);
    const { providers, missing, complete } = toReport(answer);
    if (answer.outcome.type === 'TimedOut') throw new SinewError('timed-out', `the lookup of ${name} has timed out`);
    if (answer.outcome.type === 'NoPeers') {
      throw new SinewError('unavailable', `the node does not know ${name}, and has no peers that it could ask`);
    }
    if (answer.outcome.type === 'Refused') throw refused(answer.outcome.refusal);
    if (providers.length === 0) throw new SinewError('not-found', `nobody provides ${name}`);

    if (missing.length > 0 && now() >= this.#nextWarning) {
      this.#nextWarning = now() + WARNING_INTERVAL;
      const text = `the lookup of ${name} may be incomplete, because ${missing.length} nodes have not answered`;
      this.#connection.warn(new SinewError('unavailable', text));
    }

    // They are not enumerable, so that the result still equals a plain array.
    const marks = { missing: { value: missing }, complete: { value: complete } };
    return Object.defineProperties(providers, marks) as Instances;
  }

  async lookupReport(name: string, options: Timed): Promise<LookupReport> {
    const answer = await this.#askFor(name, options);
    const report = toReport(answer);
    if (answer.outcome.type === 'Refused' && report.missing.length === 0) throw refused(answer.outcome.refusal);
    return report;
  }

  async services({ timeout = 5000, signal }: Timed): Promise<Services> {
    const until = now() + checkTimeout('timeout', timeout);
    const all: Service[] = [];

    // No service can have this name. Its lookup names the nodes whose services a listing may lack.
    const anyService = (request: number): Control => ({ type: 'Lookup', request, name: '$services', deadlineMs: 0 });
    const unlisted = async (): Promise<string[]> =>
      toReport(await this.#ask<Lookup['type']>(anyService, until, signal)).missing.slice();

    // A node may return or fail while the pages are read.
    const before = await unlisted();
    for (;;) {
      const question = (request: number): Control => ({ type: 'ListServices', request, after: all.at(-1)?.name });
      const page = await this.#ask<'ServicePage'>(question, until, signal);
      all.push(...page.services);
      if (!page.more || page.services.length === 0) break;
    }

    // It is not enumerable, so that the result still equals a plain array.
    const { size } = new Set([...before, ...(await unlisted())]);
    return Object.defineProperty(all, 'missing', { value: size }) as Services;
  }

  async find(question: string, { wait = 4500, signal }: Abortable & { wait?: number | undefined }): Promise<Found> {
    checkSize('the question', utf8(question).length, 512);
    const waitMs = checkNumber('wait', wait, 1);
    const until = now() + waitMs + this.#connection.config.connectTimeout;

    const search = (request: number): Control => ({ type: 'FindServices', request, question, waitMs });
    const { outcome } = await this.#ask<'ServicesFound'>(search, until, signal);
    if (outcome.type === 'Err') throw refused(outcome.refusal);

    const matches = outcome.rows.map(({ name, fit, instances, metadata: pairs }) => {
      const metadata = Object.fromEntries(pairs);
      return { name, about: metadata.about ?? '', fit: fit / 10_000, instances, metadata };
    });
    return Object.assign(matches, { missing: outcome.missing });
  }

  async settle({ timeout = 5000, signal }: Timed): Promise<Settled> {
    const question = (request: number): Control => ({ type: 'Settle', nonce: BigInt(request) });
    const until = now() + checkTimeout('timeout', timeout);
    const { nodes, missing } = await this.#ask<'Settled'>(question, until, signal, true);
    return { nodes, missing };
  }

  #askFor(name: string, { timeout = 5000, signal }: Timed): Promise<Lookup> {
    checkTopic(name);
    const until = now() + checkNumber('timeout', timeout, 1);
    const question = (request: number): Control => {
      return { type: 'Lookup', request, name, deadlineMs: Math.max(Math.ceil(until - now()), 1) };
    };
    return this.#ask<Lookup['type']>(question, until + GRACE, signal);
  }

  #ask<K extends Control['type']>(
    question: (request: number) => Control,
    until: number,
    signal: AbortSignal | undefined,
    isSettle = false,
  ): Promise<ControlOf<K>> {
    const slot: { answer?: Control; readonly isSettle: boolean } = { isSettle };
    let askedOn: Link | undefined;

    const attempt = (): ControlOf<K> | undefined => {
      const { link } = this.#connection;
      if (!slot.answer && link && link !== askedOn && this.#hasRoom(isSettle)) {
        askedOn = link;
        this.#last = (this.#last % MAX_U32) + 1;
        this.#open.set(this.#last, slot);
        link.send(question(this.#last));
      }
      return slot.answer as ControlOf<K> | undefined;
    };
    return this.#connection.changed.wait(attempt, { until, signal });
  }

  #hasRoom(isSettle: boolean): boolean {
    if (this.#open.size >= MAX_OPEN) return false;
    return !isSettle || [...this.#open.values()].filter((slot) => slot.isSettle).length < MAX_SETTLING;
  }
}

function toReport(answer: Lookup): LookupReport {
  const { outcome } = answer;
  const missing = answer.type === 'LookupReported' ? answer.missing : [];
  const isWhole = answer.type === 'LookupReported' && missing.length === 0 && !answer.isCut;

  const providers = (outcome.type === 'Found' ? outcome.instances : []).map((found) => {
    const { name, node, provider, region } = found;
    return {
      name,
      node,
      provider,
      instance: String(found.instance),
      region,
      metadata: Object.fromEntries(found.metadata),
    };
  });
  return { providers, missing, complete: isWhole && (outcome.type === 'Found' || outcome.type === 'NotFound') };
}
