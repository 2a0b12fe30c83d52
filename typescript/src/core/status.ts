import type { SinewError } from '../errors.js';

/** The state of a client's connection. */
export type Status =
  | {
      readonly state: 'connected';

      /** The address of the server. */
      readonly server: string;

      /** The id of the node. */
      readonly node: string;
      readonly error?: undefined;
      readonly isPaused?: undefined;
    }
  | {
      /** `'connecting'` lasts until the first connection after a start, and `'closed'` is final. */
      readonly state: 'connecting' | 'reconnecting' | 'closed';

      /** Why the connection or the last attempt has failed. It is absent if the application has closed the client. */
      readonly error?: SinewError;

      /** The client waits for {@link start}, after {@link createClient} or {@link disconnect}. */
      readonly isPaused?: true;
    };
