import { type ErrorCode, hasCode, SinewError } from '../errors.js';
import type { Rejection, Response, ResponseOf } from '../wire/streams.js';

export const NO_ANSWER = 'no answer in time; a majority of the replicas must be running';
export const NARROWED = 'the access list changed: ask again';
export const SLOW_LINK = 'the link to the node is too slow, and a response is still arriving';

export function rejected(rejection: Rejection): SinewError {
  const [code, message] = describe(rejection);
  return new SinewError(code, message, rejection.type === 'WrongRevision' ? { current: rejection.current } : {});
}

/** Whether waiting can help: the store has not answered, or the client is still trying to log in. */
export function isUnreachable(error: unknown): boolean {
  return hasCode(error, 'unavailable') || (hasCode(error, 'denied') && hasCode(error.cause, 'denied'));
}

export function unknownOutcome(problem: string): SinewError {
  return new SinewError('unknown-outcome', `the outcome is unknown, it may be stored: ${problem}`, {
    executed: 'maybe',
  });
}

export function expect<K extends Response['type']>(type: K, response: Response): ResponseOf<K> {
  if (response.type === type) return response as ResponseOf<K>;
  throw new SinewError('connection', `the node has answered with ${response.type} instead of ${type}`, {
    executed: 'maybe',
  });
}

/** The pause before a request is sent again, in milliseconds. */
export function backoff(failures: number): number {
  return Math.min(5 * 2 ** failures, 250);
}

function describe(rejection: Rejection): [ErrorCode, string] {
  switch (rejection.type) {
    case 'NoLog':
      return ['not-found', 'this realm has no streams, buckets or queues yet'];
    case 'NoStreamFor':
      return ['not-found', `no stream stores ${rejection.text}`];
    case 'NoSuchStream':
      return ['not-found', `there is no stream, bucket or queue named ${rejection.text}`];
    case 'NoSuchConsumer':
      return ['not-found', `there is no consumer named ${rejection.text}`];
    case 'Conflict':
      return ['conflict', rejection.text];
    case 'Invalid':
      return ['invalid-argument', rejection.text];
    case 'WrongRevision':
      return ['wrong-revision', `the current revision is ${rejection.current}, not ${rejection.expected}`];
    case 'Full':
      return ['refused', `${rejection.text} has no room for this message: it is limited by keepCount or keepBytes`];
    case 'Limit':
      return ['refused', `the store's limit of ${rejection.allowed} ${rejection.limit} is reached`];
    case 'Denied':
      return ['denied', `denied: ${rejection.text}`];
    case 'DiskFull':
      return ['refused', 'the disks of the replicas are full: remove streams, lower their retention or add space'];
    case 'Unavailable':
      return ['unavailable', `streams are unavailable: ${rejection.text}`];
    case 'Store':
      return ['refused', rejection.text];
    case 'Lost':
      return ['job-lost', 'the job is lost: it was delivered again, cancelled, finished or given up'];
    case 'Duplicate':
      return ['duplicate', `the message on ${rejection.text} has the id of an earlier one, so nothing was stored`];
  }
}
