import { checkNumber, checkOptions, checkPattern } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable } from '../core/feed.js';
import { describe, incarnationOf, isLagging } from './catalog.js';
import { type Slot, slotsOf, StoredMessage } from './message.js';
import { Session } from './session.js';

/** More messages than fit into a page. */
const MAX_MESSAGES = 1 << 20;

/** The options of {@link readLast}. */
export interface LastOptions extends Abortable {
  /** Returns only messages with a lower `seq`. Pass that of the oldest message so far, to page backwards. */
  readonly before?: number | undefined;
}

/** The result of {@link readLast}. */
export type LastMessages = StoredMessage[] & {
  /** Whether there may be later messages, because the stream is a copy that lags or no leader has confirmed its end. */
  readonly isStale: boolean;
};

/**
 * Returns the last `count` stored messages that match a pattern, oldest first. There are fewer only if the stream has
 * no more. It does not read the stream from its start.
 *
 * @example
 * ```ts
 * const latest = await readLast(client, 'chat.lobby', 50);
 * const earlier = await readLast(client, 'chat.lobby', 50, { before: latest[0]?.seq });
 * ```
 */
export async function readLast(
  client: Client,
  pattern: string,
  count: number,
  options: LastOptions = {},
): Promise<LastMessages> {
  const session = connectionOf(client).use(Session);
  checkOptions(options, ['before', 'signal']);
  const { signal } = options;
  const wanted = checkNumber('count', count, 0);
  const before = checkNumber('before', options.before ?? Infinity, 0, Infinity);

  const info = await describe(session, { pattern: checkPattern(pattern) }, session.within(signal));
  const [incarnation, isStale] = await Promise.all([
    incarnationOf(session, info, signal),
    info.isStale || isLagging(session, info.config.name, signal),
  ]);

  const scope = { stream: info.config.name, streamId: info.id, topics: [pattern], filtered: true };
  const pages: Slot[][] = [];
  const first = Math.max(info.firstSeq, 1);
  let through = Math.min(info.lastSeq, before - 1);

  for (let left = wanted; left > 0 && through >= first;) {
    const head = { type: 'Latest', ...scope, through, max: Math.min(left, MAX_MESSAGES), stale: false } as const;
    const page = await session.ask('Page', head, session.within(signal));
    const slots = slotsOf(page);

    pages.unshift(slots);
    left -= slots.length;
    through = page.next;
  }

  // It is not enumerable, so that the result still equals a plain array.
  const messages = pages.flat().map((slot) => new StoredMessage(slot, incarnation));
  return Object.defineProperty(messages, 'isStale', { value: isStale }) as LastMessages;
}
