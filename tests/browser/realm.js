// Three nodes with an access list, and applications that have some faults to find.

import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { connect } from 'sinew';
import { WebSocket } from 'ws';

const PIXEL = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==';
const ADMIN_TOKEN = 'a-token-of-the-tests';

/** @param {import('./mesh.js').Mesh} mesh */
export async function securedRealm(mesh) {
  const operator = async (...args) => JSON.parse((await promisify(execFile)(mesh.sinew, [...args, '--json'], { cwd: mesh.directory })).stdout);
  Object.assign(process.env, { XDG_CONFIG_HOME: mesh.directory, SINEW_REALM_KEY: join(mesh.directory, 'plant.key') });
  await operator('realm', 'new', 'plant', '--at', `${mesh.ip(1)}:4400`, '--dir', 'secrets');
  process.env.SINEW_JOIN_FILE = join(mesh.directory, 'secrets/join');
  process.env.SINEW_ADMIN_TOKEN = ADMIN_TOKEN;
  await Promise.all([1, 2, 3].map((i) => mesh.start(i, 'eu-west')));
  await operator('grant', 'app', '--everything', '--yes');
  const ops = await operator('grant', 'ops', '--secret', '--everything', '--yes');
  const siren = await operator('grant', 'siren', '--secret', '--publish', 'sirens.>', '--yes');
  process.env.SINEW_IDENTITY = join(mesh.directory, 'app.id');

  const http = (i) => `http://${mesh.ip(i)}:4700`;
  const api = (method, path, body) => fetch(http(2) + path, { method, body, headers: { authorization: `Bearer ${ops.token}` } });
  const post = (path, body) => api('POST', path, body);
  const sinew = (i, ...args) => mesh.command(i, ...args);
  const ready = /ready|serv/i;
  await sinew(1, 'stream', 'create', 'orders');
  await Promise.all([
    sinew(1, 'pub', 'orders.new', '{"id":{{n}},"item":"lamp"}', '--template', '--count', '300', '--level', 'durable'),
    sinew(2, 'kv', 'create', 'settings', '--history', '10').then(() => sinew(2, 'kv', 'put', 'settings/currency', 'EUR')),
    mesh.client(3, 'sub', ['sub', 'alarm.>', 'sensors.>', '--settle'], ready),
    mesh.client(2, 'good', ['serve', 'labels.print'], ready),
    mesh.client(3, 'bad', ['serve', 'labels.print', '--exec', 'exit 1'], ready),
    mesh.client(3, 'upper', ['serve', 'text.upper', '--exec', 'tr a-z A-Z', '--about', 'Writes capital letters'], ready),
    mesh.client(2, 'smoke', ['pub', 'alarms.smoke', '{{n}}', '--template', '--count', '1M', '--rate', '4']),
    mesh.client(1, 'temp', ['pub', 'sensors.kitchen.temp', '21.5', '--count', '1M', '--rate', '10']),
  ]);
  await post('/take/orders?consumer=billing');
  await post('/pub/cameras.door?retain', Buffer.from(PIXEL, 'base64'));
  for (const job of ['a.png', 'b.png']) {
    await post('/push/thumbnails', job);
    await post(`/ack/${(await (await post('/take/thumbnails')).json()).receipt}?as=dead&error=<b>no image</b>`);
  }
  await fetch(`${http(3)}/sub/alarms.**`, { headers: { authorization: `Bearer ${siren.token}` } });
  const call = (i) => fetch(`${http(i)}/req/labels.print`, { method: 'POST', headers: { authorization: `Bearer ${ops.token}` } });
  const startCalls = () => setInterval(() => [2, 3].forEach((i) => call(i).then((reply) => reply.text(), () => {})), 500).unref();
  const clients = [];
  const client = (i) => {
    clients.push(connect({ WebSocket, servers: `ws://${mesh.ip(i)}:4700`, token: ops.token, closeTimeout: 100 }));
    return clients.at(-1);
  };
  return { admin: mesh.page(1), adminToken: ADMIN_TOKEN, http, api, sinew, operator, client, clients, startCalls, passwords: { ops: ops.secret, siren: siren.secret } };
}
