// The service inventory.reserve: node inventory.js [VERSION [WEIGHT [SERVER]]]
// Version 2 has a bug for a canary to find: it cannot reserve ink.

import { AppError, connect, serve, wrapHandlers } from 'sinew';
import { WebSocket } from 'ws';

const [version = '1', weight = '100', servers] = process.argv.slice(2);
const SHELVES = new Map([
  ['pen', 'A1'],
  ['ink', 'B4'],
]);

const schema = {
  argument: {
    type: 'object',
    properties: { item: { type: 'string' }, quantity: { type: 'integer' } },
    required: ['item', 'quantity'],
  },
  result: {
    type: 'object',
    properties: { shelf: { type: 'string' }, version: { type: 'string' } },
    required: ['shelf', 'version'],
  },
};

/** @param {import('sinew').Request} request */
function reserve(request) {
  const { item } = /** @type {{ item: string }} */ (request.json());
  if (version === '2' && item === 'ink') throw new RangeError('the ink has no shelf');

  const shelf = SHELVES.get(item);
  if (!shelf) throw new AppError(404, `there is no ${item}`);
  return { shelf, version };
}

const client = connect({ WebSocket, servers });
wrapHandlers(client, async (name, request, next) => {
  if (!request.headers.Shop) throw new AppError(400, `${name} needs the header Shop`);
  await next();
});

await serve(client, 'inventory.reserve', reserve, { version, weight: Number(weight), schema });
process.once('SIGTERM', () => void client.close());
console.log(`serving inventory.reserve in version ${version}`);
