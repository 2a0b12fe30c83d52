import { checkNumber, checkOptions, checkPattern } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import type { Abortable } from '../core/feed.js';
import type { RequestOf, ResponseOf } from '../wire/streams.js';
import { describe, incarnationOf } from './catalog.js';
import { type Slot, slotsOf, StoredMessage } from './message.js';
import { Session } from './session.js';

/** The most numbers that a node looks up for one response. */
const MAX_WINDOW = 512;

/** The options of {@link readLast}. */
export interface LastOptions extends Abortable {
  /** Returns only messages with a lower `seq`. Pass that of the oldest message so far, to page backwards. */
  readonly before?: number | undefined;
}

/**
 * Returns the last `count` stored messages that match a pattern, oldest first. There are fewer only if the stream has
 * no more. It does not read the stream from its start, and takes at most about one round trip for each message.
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
): Promise<StoredMessage[]> {
  const session = connectionOf(client).use(Session);
  checkOptions(options, ['before', 'signal']);
  const { signal } = options;
  const wanted = checkNumber('count', count, 0);
  const before = checkNumber('before', options.before ?? Infinity, 0, Infinity);

  const info = await describe(session, { pattern: checkPattern(pattern) }, session.within(signal));
  const incarnation = await incarnationOf(session, info, signal);

  const scope = { stream: info.config.name, streamId: info.id, topics: [pattern], filtered: true };
  const select = (which: RequestOf<'Select'>['which']): Promise<ResponseOf<'Page'>> =>
    session.ask('Page', { type: 'Select', ...scope, which }, session.within(signal));

  const found: Slot[] = [];
  const first = Math.max(info.firstSeq, 1);
  let through = Math.min(info.lastSeq, before - 1);

  // No request reads backwards. So each round looks up a window of numbers, which suits a busy topic, and also asks for
  // the last message before that window, which skips any number of messages on other topics.
  for (let window = wanted; found.length < wanted && through >= first; window *= 4) {
    const length = Math.min(window, MAX_WINDOW, through - first + 1);
    const numbers = Array.from({ length }, (_, index) => through - index);
    const below = through - length;
    const [near, far] = await Promise.all([select({ type: 'Numbers', numbers }), select({ type: 'Last', seq: below })]);

    found.push(...slotsOf(near));
    if (!near.atEnd) {
      // The page was full before the end of the window.
      through = near.next;
      continue;
    }

    const [last] = slotsOf(far);
    if (last) found.push(last);
    through = last ? last.seq - 1 : resumeAt(far, below);
  }

  const oldestFirst = found.slice(0, wanted).reverse();
  return oldestFirst.map((slot) => new StoredMessage(slot, incarnation));
}

/** Where to go on after a search for the last message up to `through` has returned none. */
function resumeAt({ missed, atEnd, next }: ResponseOf<'Page'>, through: number): number {
  // The message was removed between its selection and the read.
  if (missed > 0) return through;
  return atEnd ? 0 : next;
}
