// Finds and creates streams, buckets and queues.

import { checkChoice, checkNumber, checkOptions, checkPattern, checkText } from '../check.js';
import { nothing } from '../core/abort.js';
import { now } from '../core/alarms.js';
import type { Patience } from '../core/gate.js';
import { hasCode, invalid, SinewError } from '../errors.js';
import { type Info, type KINDS, type RequestOf, WHEN_FULL } from '../wire/streams.js';
import { isUnreachable, rejected } from './errors.js';
import { abortable, execute } from './parts.js';
import { type Known, LEADER_WAIT, type Session } from './session.js';
import type { StreamOptions } from './types.js';

export type Kind = (typeof KINDS)[number];
export type Query =
  { readonly name: string; readonly pattern?: undefined } | { readonly pattern: string; readonly name?: undefined };

const PREFIXES = { stream: '', bucket: '$kv.', queue: '$queue.' };

/** Creating the realm's first stream also creates its store. */
const PREPARE_TIMEOUT = 15_000;

export function checkName(name: string): string {
  if (!/^(?!\$)[^\s.*>/\\]+$/.test(checkText('the name', name, 255))) {
    throw invalid(`invalid name "${name}": write it without white space, dots, *, >, slashes or a leading $`);
  }
  return name;
}

export function listing({ name, pattern }: Query, stale: boolean): Omit<RequestOf<'List'>, 'type'> {
  return { name, pattern, after: '', stale };
}

/** Finds one stream. Without a leader any replica may describe it, but only a leader can say that there is none. */
export async function describe(
  session: Session,
  query: Query,
  patience: Patience,
  needsLeader = false,
): Promise<Info & { isStale: boolean }> {
  const ask = async (isStale: boolean, until = patience.until): Promise<Info & { isStale: boolean }> => {
    const head = { type: 'List', ...listing(query, isStale) } as const;
    const [first, second] = (await session.ask('Streams', head, { ...patience, until })).streams;
    if (first && second) {
      throw invalid(
        `${query.pattern} covers the streams ${first.config.name} and ${second.config.name}: read one at a time`,
      );
    }
    if (first) return { ...first, isStale };
    throw rejected(
      query.name === undefined
        ? { type: 'NoStreamFor', text: query.pattern }
        : { type: 'NoSuchStream', text: query.name },
    );
  };

  if (needsLeader) return ask(false);
  try {
    return await ask(false, Math.min(now() + LEADER_WAIT, patience.until ?? Infinity));
  } catch (error) {
    if (!isUnreachable(error)) throw error;
  }

  try {
    return await ask(true);
  } catch (error) {
    if (!hasCode(error, 'not-found')) throw error;
  }
  return ask(false);
}

/** The end of a position. It tells apart the streams that have had this name, and the restores of one stream. */
export async function incarnationOf(
  session: Session,
  { config, id, isStale }: Info & { isStale: boolean },
  signal: AbortSignal | undefined,
): Promise<string> {
  const head = { type: 'Copies', ...listing({ name: config.name }, isStale) } as const;
  const [found] = (await session.ask('Copies', head, session.within(signal))).copies;
  if (found && found.stream.id !== id) throw new SinewError('unavailable', `${config.name} was just created again`);

  // A first entry with the id 0 is no restore, but marks a stream that was created again.
  const last = found?.restores.at(-1);
  return last ? `-${last[0] === 0n ? last[1] : id}` : '';
}

/** Whether a stream is a copy that is stalled or far behind its origin. The read itself reports any failure. */
export function isLagging(session: Session, name: string, signal: AbortSignal | undefined): Promise<boolean> {
  return session.ask('CopyHealth', { type: 'CopyHealth', name }, session.within(signal, LEADER_WAIT)).then(
    ({ health }) => health?.isToHub === false && health.problem !== undefined,
    () => false,
  );
}

/** Returns the number of the last message up to `through` on each topic that matches, and how many pages that took. */
export async function listTopics(
  session: Session,
  fetch: RequestOf<'Fetch'>,
  through: number,
  patience: () => Patience,
): Promise<{ lastSeqs: Map<string, number>; pages: number }> {
  const lastSeqs = new Map<string, number>();
  let pages = 0;
  let after: RequestOf<'Topics'>['after'];

  do {
    const page = await session.ask('Topics', { ...fetch, type: 'Topics', after, through, counted: false }, patience());
    for (const { topic, lastSeq } of page.topics) lastSeqs.set(topic, Math.max(lastSeq, lastSeqs.get(topic) ?? 0));
    after = page.after;
    pages++;
  } while (after);

  return { lastSeqs, pages };
}

export function checkKind({ config }: Info, kind: Kind): void {
  if (config.kind !== kind) throw new SinewError('conflict', `${config.name} is a ${config.kind}, not a ${kind}`);
}

export async function create(session: Session, kind: Kind, name: string, options: StreamOptions): Promise<void> {
  checkOptions(options, [
    'topics',
    'keep',
    'keepCount',
    'keepBytes',
    'keepLast',
    'full',
    'dedup',
    'replicas',
    'signal',
  ]);
  const { signal } = options;
  if (kind !== 'stream' && options.topics !== undefined) throw invalid(`a ${kind} has no choice of topics`);

  const limit = (option: 'keep' | 'keepBytes' | 'keepCount' | 'keepLast', byDefault = Infinity): number | undefined => {
    const value = options[option] ?? byDefault;
    return value === Infinity ? undefined : checkNumber(option, value, 1, Number.MAX_SAFE_INTEGER);
  };
  const config = {
    name,
    kind,
    topics: [options.topics ?? `${PREFIXES[kind]}${name}.>`].flat().map(checkPattern),
    keep: limit('keep'),
    keepBytes: limit('keepBytes'),
    keepCount: limit('keepCount'),
    keepLast: limit('keepLast', kind === 'bucket' ? 1 : Infinity),
    full: checkChoice('full', options.full ?? (kind === 'stream' ? 'drop-oldest' : 'refuse'), WHEN_FULL),
    dedup: checkNumber('dedup', options.dedup ?? 120_000, 0, Number.MAX_SAFE_INTEGER),
    log: 0,
  };

  const replicas = checkNumber('replicas', options.replicas ?? 0, 0, 5);
  const timeout = Math.max(session.connection.config.streamTimeout, PREPARE_TIMEOUT);
  const prepare = (count: number): Promise<unknown> => {
    return session.ask(
      'Replicas',
      { type: 'Prepare', stream: name, replicas: count, without: [] },
      session.within(signal, timeout),
    );
  };

  // A new store must know that it is to have one replica, before it takes three by itself.
  const { user } = session.connection;
  await prepare(replicas === 1 ? 1 : 0);

  session.connection.checkUser(user);
  await execute(session, { type: 'Create', config }, signal);
  if (replicas > 1) await prepare(replicas);
}

async function findOrCreate(session: Session, kind: Kind, name: string): Promise<void> {
  try {
    checkKind(await describe(session, { name }, session.within(undefined)), kind);
  } catch (error) {
    // After a denial, the refusal of the next request names the permission that this request needs.
    if (hasCode(error, 'not-found')) await create(session, kind, name, {}).catch(deny);
    else if (isUnreachable(error) || !hasCode(error, 'denied')) throw error;
  }
}

/** Whatever has become of the creation, the operation that needed it was not executed. */
function deny(error: unknown): never {
  throw hasCode(error, 'unknown-outcome')
    ? new SinewError('unavailable', 'the store has not answered', { cause: error })
    : error;
}

function know(session: Session, kind: Kind, name: string): Known {
  const key = PREFIXES[kind] + name;
  const earlier = session.known.get(key);
  if (earlier) return earlier;

  const { connection } = session;
  const { user } = connection;
  const exists = findOrCreate(session, kind, name);
  let isAnswered = false;

  // A page that is being left gets no answer any more. Its write is sent now, and is stored if the bucket exists.
  const isDecided = (): boolean => {
    connection.checkUser(user);
    return isAnswered || connection.isPageLeaving;
  };
  const writable = connection.changed.wait(isDecided).then(() => (isAnswered ? exists : undefined));
  writable.catch(nothing);

  void exists
    .catch(() => session.known.get(key) === known && session.known.delete(key))
    .then(() => {
      isAnswered = true;
      connection.changed.wake();
    });

  const known = { exists, writable };
  session.known.set(key, known);
  return known;
}

/** Creates a bucket or queue unless it exists. */
export function ensure(session: Session, kind: Kind, name: string, signal: AbortSignal | undefined): Promise<void> {
  return abortable(know(session, kind, name).exists, signal, 'no');
}

/** Like `ensure`, before a write. Callers go on in the order of their calls, and must then check their user. */
export function ensureWritable(
  session: Session,
  kind: Kind,
  name: string,
  signal: AbortSignal | undefined,
): Promise<void> {
  return abortable(know(session, kind, name).writable, signal, 'no');
}
