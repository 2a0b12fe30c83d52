// What a worker says to the store: its consumer, its pulls and its verdicts.

import { checkChoice, checkNumber } from '../check.js';
import { nothing } from '../core/abort.js';
import { now } from '../core/alarms.js';
import { hasCode, invalid, SinewError } from '../errors.js';
import { randomId, textAt, utf8 } from '../wire/bytes.js';
import type { ConsumerRef, Operation, OperationOf, ResponseOf } from '../wire/streams.js';
import { execute } from './parts.js';
import type { Session } from './session.js';
import type { RunOptions } from './types.js';
import type { Write } from './writes.js';

const MAX_RANGES = 1000;
const MAX_ERROR_BYTES = 1024;

/** That of a new consumer. */
const DEFAULT_MAX_DELIVERIES = 20;

/** Names a consumer. The start applies only if it is new. */
export interface Wanted {
  readonly stream: string;
  readonly name: string;
  readonly filter: readonly string[];
  readonly start: OperationOf<'Consume'>['start'];
}

type Verdict = OperationOf<'Ack'>['verdict'];

/** A worker's identity at its consumer. */
export class Lease {
  readonly #session: Session;
  readonly #wanted: Wanted;
  readonly #worker = randomId();
  #pulls = 0;

  /** The last write that has given jobs back. */
  #returned: Write | undefined;

  private constructor(
    session: Session,
    wanted: Wanted,
    public consumer: ConsumerRef,

    /** The consumer's setting when this worker has started. */
    readonly maxDeliveries: number,
  ) {
    this.#session = session;
    this.#wanted = wanted;
  }

  /** Creates the consumer unless it exists, and applies its settings. */
  static async open(session: Session, wanted: Wanted, options: RunOptions, signal: AbortSignal): Promise<Lease> {
    const { ackWait, maxDeliveries, orderBy } = options;
    const order = orderBy === undefined ? undefined : checkOrder(orderBy);
    const settings = {
      ackWait: ackWait === undefined ? undefined : checkNumber('ackWait', ackWait, 1),
      maxDeliveries: maxDeliveries === undefined ? undefined : checkNumber('maxDeliveries', maxDeliveries, 1),
    };

    const [consumer, filtered, storedMax] = await resolve(session, wanted, signal);
    await execute(session, { type: 'Consume', consumer, filtered, start: wanted.start, ...settings }, signal);
    if (order) await execute(session, { type: 'Order', consumer, order }, signal);
    return new Lease(session, wanted, consumer, settings.maxDeliveries ?? storedMax);
  }

  /** Waits for up to `max` jobs, through any outage. The page may be empty. */
  async pull(max: number, signal: AbortSignal): Promise<ResponseOf<'Page'>> {
    // It must not overtake the jobs that go back.
    await this.#returned?.final.promise.catch(nothing);

    const head = { type: 'Pull', ...this.#holder(), number: ++this.#pulls, max } as const;
    const ask = (): Promise<ResponseOf<'Page'>> =>
      this.#session.ask('Page', head, { signal }, () => this.#letVerdictsPass(signal));

    try {
      const asked = now();
      const page = await ask();

      // After a long wait, nobody knows how long the answer was under way. Repeating a pull renews its jobs.
      return page.runs.length > 0 && now() - asked > page.ackWaitMs / 4 ? await ask() : page;
    } catch (error) {
      if (!hasCode(error, 'conflict')) throw error;

      // Topics were added to the stream, and the permissions have to be checked for them.
      const [consumer] = await resolve(this.#session, this.#wanted, signal);
      if (consumer.topics.join(' ') === this.consumer.topics.join(' ')) throw error;
      this.consumer = consumer;
      return this.pull(max, signal);
    }
  }

  /** Whether a job with this key has a place in an order. If the store cannot say, it may. */
  async isOrdered(key: string | undefined): Promise<boolean> {
    const head = { type: 'Jobs', consumer: this.consumer, state: 'running', from: 0, max: 0 } as const;
    return this.#session.ask('Jobs', head, {}).then(
      // A new queue's order has no tokens, and leaves out the jobs without a key.
      ({ order }) =>
        order.type === 'Tokens' && order.positions.length === 0 ? key !== undefined : order.type !== 'None',
      () => true,
    );
  }

  /** Makes the current link that of this worker. After a write that it has not seen, the former node cannot release it. */
  announce(): void {
    this.#write({ type: 'Ack', ...this.#holder(), verdict: { type: 'Progress' }, ranges: [] });
  }

  /** Any attempt will do, because a later delivery to this worker goes to the same handler. */
  renew(seqs: readonly number[]): Write {
    return this.#write({ type: 'Renew', ...this.#holder(), deliveries: seqs.map((seq) => [seq, 0]) });
  }

  acknowledge(seq: number): Write {
    const { writes } = this.#session;
    const last = writes.growing;
    const ack = last?.operation;
    if (last && ack?.type === 'Ack' && ack.worker === this.#worker && ack.ranges.length < MAX_RANGES) {
      const range = ack.ranges.at(-1);
      const follows = range?.[1] === seq - 1;
      last.operation = {
        ...ack,
        ranges: follows ? [...ack.ranges.slice(0, -1), [range[0], seq]] : [...ack.ranges, [seq, seq]],
      };
      return last;
    }
    return writes.push({ type: 'Ack', ...this.#holder(), verdict: { type: 'Done' }, ranges: [[seq, seq]] }, true);
  }

  fail(seq: number, attempt: number, verdict: Verdict, reason: string): Write {
    // A character that is cut in two becomes a replacement character, which has three bytes.
    const error = textAt(utf8(reason.trim()).subarray(0, MAX_ERROR_BYTES - 3));
    return this.#write({ type: 'Report', ...this.#holder(), attempt, verdict, ranges: [[seq, seq]], error });
  }

  /** Gives back a job whose handler was not called, so that this delivery does not count. */
  undo(seq: number, attempt: number): Write {
    return (this.#returned = this.#write({ type: 'Undo', ...this.#holder(), seq, attempt }));
  }

  /** Gives back jobs that have not started, and that no later page has brought again. */
  giveBack(seqs: readonly number[]): void {
    this.#returned = this.#write({ type: 'Return', ...this.#holder(), seqs });
  }

  release(): Promise<void> {
    return this.#write({ type: 'Release', ...this.#holder(), failed: false }).timely.promise.then(nothing, nothing);
  }

  #holder(): { consumer: ConsumerRef; worker: bigint } {
    return { consumer: this.consumer, worker: this.#worker };
  }

  /** It needs no room, because the node limits the jobs that a worker holds. */
  #write(operation: Operation): Write {
    return this.#session.writes.push(operation);
  }

  /** After a failure a pull waits for the open writes, or it could bring back a job that has finished meanwhile. */
  async #letVerdictsPass(signal: AbortSignal): Promise<void> {
    const { writes, connection } = this.#session;

    // The first wait lasts as long as the outage, in which more jobs finish.
    for (let round = 0; round < 2; round++) {
      const { last } = writes;
      await connection.changed.wait(() => writes.oldest > last, { signal });
    }
  }
}

/** Returns the consumer as the store has it or will create it, whether its topics are a filter, and its limit. */
async function resolve(
  session: Session,
  { stream, name, filter }: Wanted,
  signal: AbortSignal,
): Promise<[consumer: ConsumerRef, isFiltered: boolean, maxDeliveries: number]> {
  // No valid name sorts between this text and the consumer's name, and the node answers it with a single row.
  const before = name.replace(/.$/u, (last) => String.fromCodePoint((last.codePointAt(0) ?? 1) - 1));
  const head = { type: 'Consumers', stream, after: before + '\u{10ffff}'.repeat(64) } as const;
  const found = await session.ask('Consumers', head, session.within(signal));

  const existing = found.consumers.find((consumer) => consumer.name === name);
  const own = existing?.filter ?? filter;
  const topics = own.length > 0 ? own : found.stream.config.topics;
  const isSame = filter.every((one) => topics.includes(one)) && topics.every((one) => filter.includes(one));
  if (filter.length > 0 && !isSame) {
    throw new SinewError(
      'conflict',
      `the consumer ${name} receives ${topics.join(' ')}: use that filter, or another name`,
    );
  }
  const maxDeliveries = existing?.maxDeliveries ?? DEFAULT_MAX_DELIVERIES;
  return [{ stream, streamId: found.stream.id, name, topics }, own.length > 0, maxDeliveries];
}

function checkOrder(orderBy: NonNullable<RunOptions['orderBy']>): OperationOf<'Order'>['order'] {
  if (typeof orderBy === 'string') {
    return { type: checkChoice('orderBy', orderBy, ['key', 'topic', 'none']) === 'none' ? 'None' : 'Topic' };
  }
  if (orderBy.length === 0) throw invalid('orderBy names no token');
  return { type: 'Tokens', positions: orderBy.map((position) => checkNumber('a token in orderBy', position, 1, 32)) };
}
