import { messageOf, refused, SinewError } from '../errors.js';
import { nothing } from './abort.js';
import { now } from './alarms.js';
import type { Connection, Renewal } from './connection.js';
import { currentLogin } from './dial.js';
import type { Link } from './link.js';

/** The least time between two requests to the source of tokens. */
const MIN_PAUSE = 250;

/**
 * Hands the node a newer token when half of the old one's time is left. A source that still has the old token is so
 * asked ever more often. The node names the time, so this machine's clock does not matter.
 */
export function renewTokens(connection: Connection): void {
  const { secret, connectTimeout } = connection.config;
  if (typeof secret?.source !== 'function') return;

  let stopTimer = nothing;

  const renewBefore = (expiry: number, link: Link, problem: SinewError | undefined): void => {
    // Only the latest renewal may act. So a slow token cannot be sent twice, or on a later link.
    const isCurrent = (): boolean => connection.renewal === renewal;

    const failed = (cause: unknown): void => {
      if (!isCurrent()) return;
      renewBefore(expiry, link, new SinewError('connection', `cannot renew the token: ${messageOf(cause)}`, { cause }));
    };

    const begin = (): void => {
      renewal.begin = undefined;
      stopTimer();
      stopTimer = connection.alarms.after(connectTimeout, () => {
        failed(`no answer within ${connectTimeout} ms`);
      });

      currentLogin(secret).then((login) => {
        if (!isCurrent()) return;
        stopTimer();
        link.send({ type: 'RenewToken', ...login });
      }, failed);
    };

    const renewal: Renewal = { begin, problem };
    connection.renewal = renewal;
    stopTimer();
    stopTimer = connection.alarms.after(Math.max((expiry - now()) / 2, MIN_PAUSE), begin);

    if (problem) connection.warn(problem);
    connection.wake();
  };

  connection.onControl('TokenExpires', ({ inMs, refusal }, link) => {
    const problem = refusal && new SinewError('denied', `the new token was refused: ${refused(refusal).message}`);
    renewBefore(now() + inMs, link, problem);
  });

  connection.parts.add({
    down() {
      connection.renewal = undefined;
      stopTimer();
    },
  });
}
