// Opens a WebSocket to one server, and exchanges the greeting.

import { arrayCodec } from '../encode.js';
import { invalid, messageOf, refused, SinewError } from '../errors.js';
import { type Config, isExposed, LOOPBACK, type Secret, type WebSocketLike } from '../options.js';
import { checkSize } from '../payload.js';
import { utf8 } from '../wire/bytes.js';
import { type ControlOf, FEATURES, LOGIN_FEATURES, PROTOCOL_VERSION, RELEASE_020 } from '../wire/control.js';
import { LARGE_PARTS, READS_ARRAYS, type Refusal } from '../wire/control.js';
import { CONTROL } from '../wire/frames.js';
import { Link } from './link.js';

const SUBPROTOCOL = 'sinew.client.1';

/** A browser hides the status of a failed upgrade, so the error can only list the causes. */
const LIKELY_CAUSES =
  'Check that a node has its HTTP listener there, that its http.origins allows this page, ' +
  'and that any proxy passes WebSockets on';

const TOO_OLD = 'the node is older than 0.2.0: upgrade it to 0.2.0 first, or stop all nodes and upgrade them together';

export type Welcome = ControlOf<'Welcome'>;
export type Login = Omit<ControlOf<'Login'>, 'type'>;

/**
 * What a node recognises a client by, after a reconnect too. It is never stored, or a copied tab would be taken for the
 * original.
 */
export interface Identity {
  readonly secret: Uint8Array;
  readonly instance: bigint;
}

export interface DialEvents {
  /** It must replace the link's handler, because further frames may follow at once. */
  welcome(link: Link, welcome: Welcome, id: string): void;
  failed(error: SinewError, refusal: Refusal | undefined): void;
}

/** Asks the application for its current password or token. */
export async function currentLogin({ user, source }: Secret): Promise<Login> {
  let secret: unknown;
  try {
    secret = typeof source === 'function' ? await source() : source;
  } catch (cause) {
    throw new SinewError('connection', `cannot get a token: ${messageOf(cause)}`, { cause });
  }

  if (typeof secret !== 'string') throw invalid(`a password or token is a string, not ${typeof secret}`);
  checkSize('the login', utf8(secret + (user ?? '')).length, 15 << 10);
  return { user, secret: user === undefined ? secret.trim() : secret };
}

/** The class of the package `ws`, which takes options. */
type WsConstructor = new (url: string, protocol: string, options: object) => WebSocketLike;

/**
 * The package `ws` masks each byte in JavaScript, unless the mask is zero. A random mask protects caching proxies, which
 * see no frame on loopback or inside TLS.
 */
function openSocket({ WebSocket }: Config, server: string): WebSocketLike {
  // Other classes, such as that of React Native, give a third argument another meaning.
  const isWs = (WebSocket.prototype as Partial<WebSocketLike> | undefined)?.terminate !== undefined;
  if (!isWs || isExposed(new URL(server))) return new WebSocket(server, SUBPROTOCOL);

  return new (WebSocket as WsConstructor)(server, SUBPROTOCOL, { generateMask: (mask: Uint8Array) => mask.fill(0) });
}

export function dial(
  config: Config,
  server: string,
  identity: Identity,
  login: Login | undefined,
  events: DialEvents,
): Link {
  const socket = openSocket(config, server);
  const link = new Link(socket, config.codec);
  let isOpen = false;
  let id = '';
  let refusal: Refusal | undefined;

  socket.addEventListener('open', () => {
    isOpen = socket.protocol === SUBPROTOCOL;
    if (!isOpen) {
      link.end(new SinewError('connection', `the server does not speak ${SUBPROTOCOL}`));
      return;
    }

    link.batch().bytes(identity.secret);
    link.send({
      type: 'Hello',
      version: PROTOCOL_VERSION,
      role: 'client',
      realm: config.realm,
      instance: identity.instance,
      name: config.name,
      features:
        FEATURES |
        (login ? LOGIN_FEATURES : 0n) |
        (arrayCodec() ? READS_ARRAYS : 0n) |
        (LOOPBACK.test(new URL(server).hostname) ? LARGE_PARTS : 0n),
    });
  });

  link.handler = {
    frame(kind, body) {
      const message = kind === CONTROL ? config.codec.readControl(body) : undefined;
      if (message?.type === 'LoginWanted' && login) {
        link.send({ type: 'Login', ...login });
      } else if (message?.type === 'LoggedIn') {
        id = message.id;
      } else if (message?.type === 'Welcome') {
        link.isFast = !!(message.features & LARGE_PARTS);
        if (message.features & RELEASE_020) events.welcome(link, message, id);
        else link.end(new SinewError('connection', TOO_OLD));
      } else if (message?.type === 'Goodbye') {
        refusal = message.reason;
        link.end(refused(refusal));
      }
    },

    ended({ code, message, cause }) {
      const text = `cannot connect to ${server}: ${message}${isOpen ? '' : `. ${LIKELY_CAUSES}`}`;
      events.failed(new SinewError(code, text, { cause }), refusal);
    },
  };
  return link;
}
