import { checkNumber, checkOptions } from '../check.js';
import { type Client, connectionOf } from '../client.js';
import { now } from '../core/alarms.js';
import type { Connection } from '../core/connection.js';
import { hasCode, SinewError } from '../errors.js';
import { Discovery } from '../services/discovery.js';
import type { Instance } from '../services/types.js';
import type { Timed } from '../topics/types.js';
import { textAt } from '../wire/bytes.js';
import { DEFAULT_WEIGHT, DESCRIBE, WEIGHT } from '../wire/calls.js';
import { Caller } from './caller.js';
import { readSchema, type WireSchema } from './schema.js';
import { specify } from './spec.js';
import type { Health, Schema } from './types.js';

/** How many instances are asked before `describe` gives up. */
const MAX_ASKED = 3;

/** What one instance of a procedure says about itself. */
export interface Description {
  /** What the procedure does: the provider's `about`, or the docstring of a Python handler. */
  readonly about: string | undefined;

  /** It has only the parts that the provider offers. */
  readonly schema: Schema;
  readonly version: string | undefined;
  readonly host: string | undefined;
  readonly health: Health;
}

type WireDescription = { about?: string; host?: string; health: Health; schema?: WireSchema };

/**
 * Returns a procedure's description and JSON Schemas, without running its handler. Given a name, it asks the instance
 * with the highest weight, and up to two others if that fails. It needs the permission to call the procedure.
 *
 * @throws SinewError with `'no-provider'` if nobody serves the procedure.
 *
 * @example
 * ```ts
 * const { about, schema } = await describe(client, 'math.root');
 * const tool = { name: 'math.root', description: about, parameters: schema.argument };
 * ```
 */
export async function describe(client: Client, target: string | Instance, options: Timed = {}): Promise<Description> {
  const connection = connectionOf(client);
  checkOptions(options, ['timeout', 'signal']);
  const { signal } = options;
  const timeout = checkNumber('timeout', options.timeout ?? connection.config.callTimeout, 1);
  const until = now() + timeout;

  // A silent node takes all the time of a lookup, and a stalled provider all of an inquiry. So each step gets a share.
  const instances =
    typeof target === 'string'
      ? await candidates(connection, target, { timeout: Math.ceil(timeout / 2), signal })
      : [target];
  let failure: unknown;

  for (const [index, instance] of instances.entries()) {
    try {
      return await ask(connection, instance, {
        timeout: Math.max((until - now()) / (instances.length - index), 1),
        signal,
      });
    } catch (error) {
      if (hasCode(error, 'cancelled', 'closed')) throw error;
      failure ??= error;
    }
  }
  throw failure;
}

async function candidates(connection: Connection, name: string, options: Timed): Promise<Instance[]> {
  const weightOf = ({ metadata }: Instance): number => Number(metadata[WEIGHT] ?? DEFAULT_WEIGHT);
  try {
    const instances = await connection.use(Discovery).lookup(name, options);
    return instances.sort((one, other) => weightOf(other) - weightOf(one)).slice(0, MAX_ASKED);
  } catch (error) {
    throw hasCode(error, 'not-found') ? new SinewError('no-provider', error.message) : error;
  }
}

async function ask(connection: Connection, instance: Instance, options: Timed): Promise<Description> {
  const spec = specify(connection, instance.name, undefined, { ...options, instance }, 0);
  const { body } = await connection.use(Caller).perform({ ...spec, strategy: spec.strategy | DESCRIBE });

  // The package's own parser would make a bigint of a large bound, which JSON.stringify could not pass on.
  const { about, host, health, schema } = JSON.parse(textAt(body)) as WireDescription;
  const { metadata } = instance;
  return { about: about ?? metadata.about, schema: readSchema(schema ?? {}), version: metadata.version, host, health };
}
